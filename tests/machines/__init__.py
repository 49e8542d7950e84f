"""Tests of the deployment files on real systemd, Podman and Kubernetes; see `__main__.py`."""
