"""Operators who run their procedures, with ordinary mistakes, on two clusters of one network."""
