"""The membership in the JSON of etcd's v2 store, which etcd's snapshots contain.

Members of etcd 3.4 and 3.5 read the membership from it; 3.6 and later read the database, and
releases after 3.7 do not write it. Pure.
Source: etcd server/etcdserver/api/v2store/store.go, node.go; api/membership/store.go.
"""

import json
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from trioetcd.actors.cluster.member import Member, format_id
from trioetcd.wire.support.json_values import expecting, string, uint64

_NEVER = "0001-01-01T00:00:00Z"
_MEMBERS, _REMOVED, _VERSION = "members", "removed_members", "version"
_KEYS, _USERS = "1", "2"


class HasV2Keys(ValueError):
    """The cluster has keys or users of the v2 API, which trioetcd cannot store."""

    def __init__(self, path: str) -> None:
        super().__init__(
            f"the cluster holds keys of the v2 API under {path!r}, which trioetcd cannot keep: "
            "stop the programs that use that API, list the keys with `ETCDCTL_API=2 etcdctl ls "
            "--recursive --sort`, and remove them, or move them to the v3 API"
        )


@dataclass(frozen=True)
class V2Store:
    """The membership in a v2 store."""

    members: tuple[Member, ...]
    removed: tuple[int, ...]
    version: str  # the cluster version; empty before the first decision


def write_v2_store(members: Iterable[Member], removed: Iterable[int], version: str) -> bytes:
    """Encode a v2 store with this membership."""
    tree = _NodeBuilder()
    cluster = {_MEMBERS: tree.directory("/0/members", _members(tree, members))}
    removed_nodes = {
        format_id(one): tree.value(f"/0/removed_members/{format_id(one)}", "") for one in removed
    }
    if removed_nodes:
        cluster[_REMOVED] = tree.directory("/0/removed_members", removed_nodes)
    if version:
        cluster[_VERSION] = tree.value("/0/version", version)
    root = tree.directory(
        "/", {"0": tree.directory("/0", cluster), _KEYS: tree.directory(f"/{_KEYS}", {})}
    )
    return json.dumps({"Root": root, "CurrentIndex": tree.index, "CurrentVersion": 2}).encode()


def read_v2_store(data: bytes) -> V2Store:
    """Decode a v2 store.

    Raises:
        HasV2Keys: it holds keys or users of the v2 API.
        ValueError: the data is not the JSON of a v2 store.
    """
    with expecting("a v2 store"):
        root = json.loads(data)["Root"]["Children"] or {}
        with_keys = [kind for kind in (_KEYS, _USERS) if _children(root, kind)]
        cluster = _children(root, "0")
        members = _children(cluster, _MEMBERS)
        store = V2Store(
            tuple(_member(int(name, 16), node["Children"]) for name, node in members.items()),
            tuple(uint64(int(name, 16)) for name in _children(cluster, _REMOVED)),
            string((cluster.get(_VERSION) or {}).get("Value")),
        )
    if with_keys:
        raise HasV2Keys(f"/{with_keys[0]}")
    return store


class _NodeBuilder:
    """Makes the nodes of a store and numbers them in order."""

    def __init__(self) -> None:
        self.index = 0

    def directory(self, path: str, children: dict[str, Any]) -> dict[str, Any]:
        return self._node(path, "", children)

    def value(self, path: str, value: str) -> dict[str, Any]:
        return self._node(path, value, None)

    def _node(self, path: str, value: str, children: dict[str, Any] | None) -> dict[str, Any]:
        self.index += 1
        return {
            "Path": path,
            "CreatedIndex": self.index,
            "ModifiedIndex": self.index,
            "ExpireTime": _NEVER,
            "Value": value,
            "Children": children,
        }


def _members(tree: _NodeBuilder, members: Iterable[Member]) -> dict[str, Any]:
    found = {}
    for one in members:
        path = f"/0/members/{format_id(one.id)}"
        raft: dict[str, Any] = {"peerURLs": list(one.peer_urls)}
        if one.is_learner:
            raft["isLearner"] = True
        children = {"raftAttributes": tree.value(f"{path}/raftAttributes", json.dumps(raft))}
        if one.name:
            attributes = json.dumps({"name": one.name, "clientURLs": list(one.client_urls)})
            children["attributes"] = tree.value(f"{path}/attributes", attributes)
        found[format_id(one.id)] = tree.directory(path, children)
    return found


def _member(member_id: int, children: dict[str, Any]) -> Member:
    raft = json.loads(children["raftAttributes"]["Value"])
    attributes = json.loads((children.get("attributes") or {}).get("Value") or "{}")
    return Member.from_fields({**attributes, **raft, "id": member_id})


def _children(node: dict[str, Any], name: str) -> dict[str, Any]:
    return (node.get(name) or {}).get("Children") or {}
