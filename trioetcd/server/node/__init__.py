"""The running member: its parts, supervision tree, services and ports."""
