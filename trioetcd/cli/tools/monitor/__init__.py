"""`top` and `actors`, and the collection of facts and metrics from the members of a cluster."""
