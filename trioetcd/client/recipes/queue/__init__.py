"""Queues.  `queues` has the public classes, `consumer` the protocol, and `keys` the stored keys."""
