"""Locks, elections, barriers, queues, caches and STM, built from keys, leases and watches."""
