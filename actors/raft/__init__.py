"""Raft consensus: a pure state machine (`core`), its `driver`, and the `actor` that runs them.

The driver does what the core asks for. `proposals` and `reads` keep the callers that wait for a
result. The actor is what the rest of the server talks to.
"""
