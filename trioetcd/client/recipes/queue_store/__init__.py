"""How a queue is kept in the store: its keys, the search for items, and failed attempts."""
