"""Leases: which exist, when they expire, and user revokes them."""
