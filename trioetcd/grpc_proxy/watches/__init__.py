"""The proxy's Watch service, in which the watches of one range share a watch on the cluster."""
