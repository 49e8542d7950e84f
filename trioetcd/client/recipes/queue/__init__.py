"""Queues.  `queues` has the public classes, `protocol` decides, and `driver` does the I/O."""
