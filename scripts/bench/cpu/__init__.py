"""Divides the CPU time of a call among the parts of a member."""
