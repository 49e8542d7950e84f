"""`bench.py clients`: our Python clients compared with others."""
