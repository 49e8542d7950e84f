"""Observers of calls: interceptors, latency histograms and the slow request log."""
