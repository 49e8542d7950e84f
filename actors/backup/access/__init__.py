"""A member's access to its archive, and what the member knows about the archive's state."""
