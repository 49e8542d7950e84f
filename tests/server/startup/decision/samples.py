"""Sample members and settings for the startup decision, and the manual's table of its rules."""

import re
from dataclasses import replace
from pathlib import Path

from trioetcd import NodeSettings
from trioetcd.actors.cluster.initial_cluster import initial_members
from trioetcd.actors.cluster.member import Member, cluster_id
from trioetcd.actors.cluster.origin import Origin
from trioetcd.wire.replica_ids import replica_id

PAGE = Path(__file__).parents[4] / "docs/internals/startup.md"

URLS = {name: (f"http://{name}:2380",) for name in "abc"}
UNSTARTED = initial_members(URLS, NodeSettings.cluster_token)
A, B, C = (replace(one, client_urls=("http://x:2379",)) for one in UNSTARTED.values())
CLUSTER = cluster_id([A.id, B.id, C.id])
REPLICA = replace(A, id=replica_id(1), is_learner=True)
ORIGIN = Origin(0, 42, is_settled=True)
ADDED = Member(77, A.peer_urls)

# The member that starts is always `a`.
JOIN = {"join": ("http://b:2379",)}
WAYS = {
    "alone": {},
    "alone and joinable": {"joinable": True},
    "initial cluster": {"initial_cluster": URLS},
    "another token": {"initial_cluster": URLS, "cluster_token": "new"},
    "not listed": {"initial_cluster": {"b": URLS["b"]}},
    "existing cluster": {"initial_cluster": URLS, "joins": True},
    "founder": {"founders": URLS},
    "no founder": {"founders": {name: URLS[name] for name in "bc"}},
    "founder at another URL": {"founders": URLS | {"a": ("http://elsewhere:2380",)}},
    "join": JOIN,
    "replace": JOIN | {"replace": True},
    "replace without join": {"replace": True},
    "replica": JOIN | {"replica": True},
}


def table_rows() -> set[tuple[str, str, str]]:
    rows = re.findall(r"^\| `([a-z-]+)` \| ([^|]+) \| [^|]+ \| ([^|]+) \|$", PAGE.read_text(), re.M)
    return {
        (rule, condition, action)
        for rule, conditions, actions in rows
        for condition in conditions.split(", ")
        for action in actions.split(" or ")
    }
