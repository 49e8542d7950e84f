"""Measures what fills a running cluster, for `ctl du`, the web page, `doctor` and `reclaim`."""
