"""The storage of a running member: its files, the state built from them, and their disk space."""
