"""The cost of each command and recipe at a usual size, and at ten times that size."""
