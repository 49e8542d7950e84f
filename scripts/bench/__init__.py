"""Benchmarks: `compare` is scripts/bench.py; modules with a `main` are scripts of their own."""
