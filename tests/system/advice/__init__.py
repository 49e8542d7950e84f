"""Risky advice that needs real files or etcd, followed while clients write."""
