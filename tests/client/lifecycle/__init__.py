"""Real processes, from their start to their exit."""
