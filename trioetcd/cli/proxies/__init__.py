"""The commands that run in front of a cluster: `gateway` and `grpc-proxy`."""
