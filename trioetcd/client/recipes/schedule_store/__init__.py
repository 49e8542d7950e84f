"""How a schedule is stored: its keys, their values, and the transactions of a run."""
