"""The decisions of a queue, without any I/O.  Begin with `keys`, and then read `consumer`."""
