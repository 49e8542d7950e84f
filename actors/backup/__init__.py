"""Continuous backup: ships committed entries and snapshots to an archive, and reads it back."""
