"""`doctor`, `reclaim` and `migrate check`: find what is wrong with a cluster, and repair it."""
