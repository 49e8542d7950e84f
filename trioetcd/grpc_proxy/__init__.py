"""The gRPC proxy: a stateless server of etcd's API that forwards to a cluster.

`server.py` puts the parts together, and docs/internals/grpc-proxy.md explains them.
"""
