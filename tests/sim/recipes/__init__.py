"""The client's recipes under faults, judged by models.  Begin with `simulation.py`."""
