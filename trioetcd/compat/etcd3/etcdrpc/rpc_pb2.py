"""The requests and responses of etcd's services."""

from typing import Any

from trioetcd.wire.pb import etcdserverpb

DESCRIPTOR = etcdserverpb.RangeRequest.DESCRIPTOR.file
__all__ = ["CORRUPT", "DESCRIPTOR", "NONE", "NOSPACE", "AlarmType"]  # noqa: F822
__all__ += DESCRIPTOR.message_types_by_name


def __getattr__(name: str) -> Any:
    return getattr(etcdserverpb, name)
