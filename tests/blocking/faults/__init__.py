"""The faults of `tests/sim/recipes` for the blocking client, with real server processes."""
