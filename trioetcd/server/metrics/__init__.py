"""Metrics of a member for Prometheus, collected on each scrape from where they are counted."""
