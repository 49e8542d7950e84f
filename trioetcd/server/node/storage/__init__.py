"""A member's data directory: recovery, restore, snapshots, and the state built from them."""
