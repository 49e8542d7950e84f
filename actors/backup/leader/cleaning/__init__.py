"""Cleaning: the leader removes expired files from the archive, and merges small ones."""
