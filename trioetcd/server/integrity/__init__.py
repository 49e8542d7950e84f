"""Data integrity: compares the members' data, and repairs a damaged database."""
