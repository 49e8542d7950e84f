"""The table of faults by observers: `doctor`, the web page and the alert rules."""
