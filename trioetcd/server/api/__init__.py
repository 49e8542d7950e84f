"""The client API: etcd's gRPC services and HTTP endpoints."""
