"""Shipping: the leader writes log files, coverage files and snapshots to the archive."""
