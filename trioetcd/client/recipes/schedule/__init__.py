"""Scheduled jobs.  `runs` is the worker's side, `control` the operator's, and `state` the keys."""
