"""Finds log entries that end a member of format 1; see `actors/cluster/versions.py`."""

from __future__ import annotations

from collections.abc import Iterable

from google.protobuf.message import DecodeError

from trioetcd.actors.apply.operation import Malformed, tag_of, unwrap
from trioetcd.actors.backend.buckets import MAX_KEY_BYTES, is_long
from trioetcd.actors.raft.types import Entry
from trioetcd.wire.pb import etcdserverpb

_USER_ADD, _ROLE_ADD = tag_of("auth_user_add"), tag_of("auth_role_add")
_ADDS = (_USER_ADD, _ROLE_ADD)  # the first bytes of such an entry, in every release


def make_long_names(entries: Iterable[Entry]) -> bool:
    """Whether an entry adds a user or a role with a name of more than MAX_KEY_BYTES."""
    return any(
        len(entry.data) > MAX_KEY_BYTES and entry.data.startswith(_ADDS) and _is_long(entry.data)
        for entry in entries
    )


def _is_long(data: bytes) -> bool:
    try:
        _, payload = unwrap(data)
        if data.startswith(_USER_ADD):
            return is_long(etcdserverpb.AuthUserAddRequest.FromString(payload).name.encode())
        return is_long(etcdserverpb.AuthRoleAddRequest.FromString(payload).name.encode())
    except (Malformed, DecodeError):
        return False  # refused when it is applied
