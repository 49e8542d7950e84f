"""The messages `User`, `Role` and `Permission`."""

from typing import Any

from trioetcd.wire.pb import authpb

DESCRIPTOR = authpb.User.DESCRIPTOR.file
__all__ = ["DESCRIPTOR"]
__all__ += DESCRIPTOR.message_types_by_name


def __getattr__(name: str) -> Any:
    return getattr(authpb, name)
