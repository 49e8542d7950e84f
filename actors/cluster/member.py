"""A member of the cluster, its JSON form in the log and the database, and how ids are computed.

Source: etcd server/etcdserver/api/membership/member.go, cluster.go (ConfigChangeContext, genID).
"""

import hashlib
import json
from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Any

from trioetcd.actors.raft.types import ConfState
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.replica_ids import is_replica_id
from trioetcd.wire.support.json_values import expecting, string, strings, uint64

# URLs at which nothing listens.  A voter without client URLs publishes them, because etcd and all
# releases conclude from the client URLs whether a member has run.
NOWHERE = ("http://127.0.0.2:0",)


@dataclass(frozen=True, slots=True)
class Member:
    """One member. `name` and `client_urls` are empty until it has started."""

    id: int
    peer_urls: tuple[str, ...] = ()
    is_learner: bool = False
    name: str = ""
    client_urls: tuple[str, ...] = ()

    @property
    def is_started(self) -> bool:
        return bool(self.name)

    @property
    def has_published(self) -> bool:
        """Whether it has run; a first member has its name before that."""
        return bool(self.client_urls)

    @property
    def is_auto_promoted(self) -> bool:
        """Whether it was added as a learner that becomes a voter by itself."""
        return self.id == auto_promoted_id(self.id)

    @property
    def is_replica(self) -> bool:
        """Whether it is a learner that serves clients, and on which no other member depends."""
        return self.is_learner and is_replica_id(self.id)

    @property
    def serves_clients(self) -> bool:
        """Whether it accepts all calls.  Other learners accept only a few, as in etcd."""
        return not self.is_learner or self.is_replica

    def with_attributes(self, name: str, client_urls: tuple[str, ...]) -> Member:
        return replace(self, name=name, client_urls=client_urls)

    def to_json(self, *, is_promote: bool | None = None) -> bytes:
        """Encode for the database, or (with `is_promote`) for a ConfChange's context."""
        fields: dict[str, Any] = {"id": self.id, "peerURLs": list(self.peer_urls) or None}
        if self.is_learner:
            fields["isLearner"] = True
        if self.name:
            fields["name"] = self.name
        if self.client_urls:
            fields["clientURLs"] = list(self.client_urls)
        if is_promote is not None:
            fields["isPromote"] = is_promote
        return _go_json(fields)

    @classmethod
    def from_json(cls, data: bytes) -> Member:
        """Decode a member.

        Raises:
            ValueError: the data is not the JSON of a member.
        """
        with expecting("a member"):
            return cls.from_fields(json.loads(data))

    @classmethod
    def from_fields(cls, fields: dict[str, Any]) -> Member:
        """Like `from_json`, for parsed JSON.  Call it in a block of `expecting`."""
        return cls(
            uint64(fields["id"]),
            strings(fields.get("peerURLs")),
            bool(fields.get("isLearner", False)),
            string(fields.get("name")),
            strings(fields.get("clientURLs")),
        )

    @classmethod
    def from_message(cls, one: etcdserverpb.Member) -> Member:
        return cls(one.ID, tuple(one.peerURLs), one.isLearner, one.name, tuple(one.clientURLs))

    def for_clients(self) -> etcdserverpb.Member:
        """Like `to_message`, without the placeholder, which clients would try to connect to."""
        shown = replace(self, client_urls=()) if self.client_urls == NOWHERE else self
        return shown.to_message()

    def to_message(self) -> etcdserverpb.Member:
        return etcdserverpb.Member(
            ID=self.id,
            name=self.name,
            peerURLs=self.peer_urls,
            clientURLs=self.client_urls,
            isLearner=self.is_learner,
        )


def is_promotion(context: bytes) -> bool:
    """Whether a ConfChange's context makes a learner a voter."""
    fields = json.loads(context)
    return bool(isinstance(fields, dict) and fields.get("isPromote", False))


def conf_state_json(state: ConfState) -> bytes:
    """Encode raft's configuration as etcd stores it in the backend's meta bucket."""
    fields: dict[str, Any] = {
        name: list(ids)
        for name, ids in (
            ("voters", state.voters),
            ("learners", state.learners),
            ("voters_outgoing", state.voters_outgoing),
            ("learners_next", state.learners_next),
        )
        if ids
    }
    fields["auto_leave"] = state.auto_leave
    return _go_json(fields)


def conf_state_from_json(data: bytes) -> ConfState:
    """Decode what `conf_state_json` returned.

    Raises:
        ValueError: the data is not such JSON.
    """
    with expecting("a configuration"):
        fields = json.loads(data)
        return ConfState(
            tuple(map(uint64, fields.get("voters") or ())),
            tuple(map(uint64, fields.get("learners") or ())),
            tuple(map(uint64, fields.get("voters_outgoing") or ())),
            tuple(map(uint64, fields.get("learners_next") or ())),
            bool(fields.get("auto_leave", False)),
        )


def _go_json(fields: dict[str, Any]) -> bytes:
    """Encode like Go's encoding/json, so that etcd and trioetcd members store the same bytes."""
    text = json.dumps(fields, separators=(",", ":"), ensure_ascii=False)
    for character in "<>&\u2028\u2029":
        text = text.replace(character, f"\\u{ord(character):04x}")
    return text.encode()


def member_id(peer_urls: Iterable[str], token: str, unix_seconds: int | None = None) -> int:
    """The id of a member with these peer URLs.

    `token` is the cluster's for the initial members. A member that is added later has an empty
    token and the time at which it was added.
    """
    text = "".join(sorted(peer_urls)) + token
    if unix_seconds is not None:
        text += str(unix_seconds)
    return _first_eight(text.encode())


def auto_promoted_id(plain: int) -> int:
    """The id for a learner that is promoted automatically: its low half hashes its high half.

    The id is the one attribute that etcd and earlier releases keep in their rows and pass on in
    their snapshots, so no new entry or row is needed.  One other id in 2**32 has this form by
    chance.
    """
    high = plain >> 32
    return high << 32 | _first_eight(b"auto-promote %x" % high) >> 32


def cluster_id(member_ids: Iterable[int]) -> int:
    """The id of a cluster with these initial members; it never changes afterwards."""
    return _first_eight(b"".join(one.to_bytes(8, "big") for one in sorted(member_ids)))


def _first_eight(data: bytes) -> int:
    digest = hashlib.sha1(data, usedforsecurity=False).digest()
    return int.from_bytes(digest[:8], "big")


def format_id(one: int) -> str:
    """An id as etcd prints it, in hexadecimal."""
    return f"{one:x}"
