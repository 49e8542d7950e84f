"""Requests of the v2 API in log entries.

Members of Go's etcd up to 3.5 use them to publish their names and client URLs, and the version of
the cluster. An entry holds one in field 2, or, as etcd 2 wrote it, is one itself. Pure.
Source: etcd server/etcdserver/apply_v2.go, server.go (applyEntryNormal).
"""

import json
import re
from typing import Protocol

from google.protobuf.message import DecodeError

from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.pb.lenient_parser import parse
from trioetcd.wire.support.json_values import expecting, string, strings

VERSION_PATH = "/0/version"
_ATTRIBUTES = re.compile(r"/0/members/([0-9a-f]+)/attributes")
# A read, and the expiry of v2 keys, which do not exist here.
_CHANGES_NOTHING = frozenset({"QGET", "SYNC"})


class UnknownEntry(Exception):
    """An entry that this release cannot read, or does not know.

    The other members may have applied it. A member that continued without it would have other data.
    """

    def __init__(self, index: int, what: str) -> None:
        super().__init__(
            f"log entry {index} cannot be applied: {what}; the entry has not changed the data "
            "directory: upgrade this member to a release that supports the entry, or replace the "
            "member with one that does if the other members have a leader"
        )


class Members(Protocol):
    """The membership's methods for such requests."""

    def update_attributes(self, member_id: int, name: str, client_urls: list[str]) -> None: ...

    def set_version(self, version: str) -> None: ...


def attributes_request(
    member_id: int, name: str, client_urls: tuple[str, ...]
) -> etcdserverpb.Request:
    """A request that publishes a member's name and client URLs."""
    shown = json.dumps({"name": name, "clientURLs": list(client_urls)}, separators=(",", ":"))
    path = f"/0/members/{member_id:x}/attributes"
    return etcdserverpb.Request(Method="PUT", Path=path, Val=shown)


def version_request(version: str) -> etcdserverpb.Request:
    """A request that sets the version of the cluster."""
    return etcdserverpb.Request(Method="PUT", Path=VERSION_PATH, Val=version)


def v2_of(data: bytes) -> etcdserverpb.Request | None:
    """The v2 request in an entry; None if it holds another one, or nothing readable."""
    try:
        request = parse(etcdserverpb.InternalRaftRequest, data)
        return request.v2 if request.HasField("v2") else None
    except DecodeError:
        pass
    try:
        return etcdserverpb.Request.FromString(data)
    except DecodeError:
        return None


def apply_v2(request: etcdserverpb.Request, members: Members) -> None:
    """Apply a v2 request about members or the version.

    Raises:
        ValueError: it is malformed, or about v2 keys, which trioetcd does not store.
    """
    attributes = _ATTRIBUTES.fullmatch(request.Path)
    if request.Method == "PUT" and request.Path == VERSION_PATH:
        members.set_version(request.Val)
    elif request.Method == "PUT" and attributes is not None:
        with expecting("the attributes of a member"):
            shown = json.loads(request.Val)
            name, urls = string(shown.get("name")), list(strings(shown.get("clientURLs")))
        members.update_attributes(int(attributes[1], 16), name, urls)
    elif request.Method not in _CHANGES_NOTHING:
        raise ValueError(f"a request of the v2 API: {request.Method} {request.Path}")
