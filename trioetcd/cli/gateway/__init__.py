"""`trioetcd gateway`: a TCP proxy that gives clients one stable address for a cluster."""
