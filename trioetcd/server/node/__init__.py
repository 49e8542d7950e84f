"""One member: its storage, its supervision tree, its services."""
