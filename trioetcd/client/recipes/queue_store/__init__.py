"""How a queue is kept in the store.  docs/internals/queue.md explains the protocol."""
