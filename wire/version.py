"""trioetcd's release, and the etcd release that members report, whose behaviour they have.

Clients such as Kubernetes and Patroni choose features by the latter, so it consists of digits and
dots.  The flag `--reported-version` overrides it.
"""

from __future__ import annotations

RELEASE = "0.7.0"  # as in pyproject.toml; reading the package's metadata would slow every startup
ETCD_VERSION = "3.6.0"
STORAGE_VERSION = "3.6.0"
