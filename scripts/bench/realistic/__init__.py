"""Benchmarks with etcd's Go client, in which no two requests are alike."""
