"""Recognizes the calls of Go's etcd client and of Go's gRPC proxy, which need answers of their own.

Source: etcd client/v3/retry.go (isSafeRetryMutableRPC), which is the same from 3.4 to 3.7;
client/v3/ctx.go (withVersion); server/etcdmain/grpc_proxy.go (mustNewClient).
"""

from trioetcd.wire.grpc.metadata import CLIENT_VERSION, Metadata, has_user_agent

# Old releases of grpc-go reported with this text that a call was never sent.  Go's client still
# repeats a write after it.
NEVER_SENT = "there is no connection available"


def is_go_client(metadata: Metadata) -> bool:
    """Whether a call comes from grpc-go, which includes Go's proxy."""
    return has_user_agent(metadata, b"grpc-go/")


def is_go_proxy(metadata: Metadata) -> bool:
    """Whether a call comes from Go's proxy, or from a program that uses grpc-go directly.

    The proxy replaces the interceptors of Go's client, which name its version and repeat calls.
    """
    return is_go_client(metadata) and CLIENT_VERSION not in metadata
