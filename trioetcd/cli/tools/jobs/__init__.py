"""Commands for the queues and the schedules of the Python library."""
