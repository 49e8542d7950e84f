"""The messages `KeyValue` and `Event`."""

from typing import Any

from trioetcd.wire.pb import mvccpb

DESCRIPTOR = mvccpb.KeyValue.DESCRIPTOR.file
__all__ = ["DESCRIPTOR"]
__all__ += DESCRIPTOR.message_types_by_name


def __getattr__(name: str) -> Any:
    return getattr(mvccpb, name)
