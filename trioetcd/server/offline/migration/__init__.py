"""Converts a stopped member's data between etcd and trioetcd.

With `in_place.py` it stays the same member of the same cluster.  With `new_cluster.py` the data are
converted as by a snapshot, and the member's own files do not change.
"""
