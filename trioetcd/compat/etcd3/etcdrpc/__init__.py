"""etcd's protobuf messages and enums, under the names of python-etcd3's generated modules."""

from typing import Any

from trioetcd.compat.etcd3.etcdrpc import auth_pb2, kv_pb2, rpc_pb2, rpc_pb2_grpc

__all__ = ["auth_pb2", "kv_pb2", "rpc_pb2", "rpc_pb2_grpc"]
__all__ += rpc_pb2.__all__
__all__ += rpc_pb2_grpc.__all__


def __getattr__(name: str) -> Any:
    return getattr(rpc_pb2_grpc if name in rpc_pb2_grpc.__all__ else rpc_pb2, name)


def __dir__() -> list[str]:
    return __all__
