"""Benchmarks of our Python clients, and a client that creates watches for `bench.py sweep`."""
