"""The two tasks of a leader's backup, and the state that they share."""
