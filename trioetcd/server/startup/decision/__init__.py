"""The pure decision of a startup.  It begins at `decide` in `rules.py`."""
