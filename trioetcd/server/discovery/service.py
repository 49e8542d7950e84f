"""v3 discovery: the first members of a cluster find each other at another etcd.

Each member registers under one token and waits until the cluster's size is reached.  Members that
register later than that are not part of the cluster.
Source: etcd server/etcdserver/api/v3discovery/discovery.go.
"""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import TypeVar

import trio

from trioetcd.actors.cluster import ids
from trioetcd.actors.cluster.initial_cluster import format_initial_cluster, parse_initial_cluster
from trioetcd.actors.cluster.urls import BadURL
from trioetcd.server.discovery.errors import DiscoveryError
from trioetcd.server.discovery.registry import Registry, Unreachable
from trioetcd.wire.support.log import Log

LONGEST_PAUSE = 8  # doublings of a second between tries

T = TypeVar("T")


@dataclass(frozen=True)
class Self:
    """The member that looks for the others."""

    name: str
    peer_urls: tuple[str, ...]

    @property
    def entry(self) -> str:
        """The member as `--initial-cluster` lists it."""
        return format_initial_cluster({self.name: self.peer_urls})


async def find_by_service(
    registry: Registry, own: Self, log: Log, rng: random.Random
) -> dict[str, tuple[str, ...]]:
    """Register, wait for the others, and return the peer URLs by name.

    An unreachable service is asked again without end, with growing pauses.

    Raises:
        DiscoveryError: the token is unknown, or its cluster is complete without this member.
    """
    me = ids.format_id(ids.member_id(own.peer_urls, registry.token))
    size = await _persist(registry.size, "cluster status check", log, rng)
    await _check_room(registry, me, size, log, rng)
    await _persist(partial(registry.register, me, own.entry), "register member itself", log, rng)
    log.info("register member itself successfully", member_info=own.entry)
    while True:
        found = await _check_room(registry, me, size, log, rng)
        if len(found.entries) >= size:
            break
        log.info(
            "waiting for peers from discovery service",
            cluster_size=size,
            found_peers=len(found.entries),
        )
        await _persist(partial(registry.wait, found.revision), "waiting for peers", log, rng)
    text = ",".join(entry for _, entry in found.entries[:size])
    log.info("discovery joined cluster successfully", cluster=text)
    return _parsed(text)


async def _check_room(
    registry: Registry, me: str, size: int, log: Log, rng: random.Random
) -> Found:
    """The registered members.  Raises DiscoveryError if the cluster is full without this one."""
    entries, revision = await _persist(registry.members, "cluster status check", log, rng)
    if me not in [one for one, _ in entries[:size]] and len(entries) >= size:
        raise DiscoveryError("failed to join discovery cluster (discovery: cluster is full)")
    return Found(entries, revision)


@dataclass(frozen=True)
class Found:
    entries: list[tuple[str, str]]  # member id and `name=url,…`
    revision: int  # of the service's store


def _parsed(text: str) -> dict[str, tuple[str, ...]]:
    try:
        members = parse_initial_cluster(text)
    except BadURL as error:
        raise DiscoveryError(
            "failed to join discovery cluster (discovery: invalid peer URL)"
        ) from error
    every = [url for urls in members.values() for url in urls]
    if len(set(every)) != len(every):
        raise DiscoveryError(f"discovery cluster {text} has duplicate url")
    return members


async def _persist(ask: Callable[[], Awaitable[T]], what: str, log: Log, rng: random.Random) -> T:
    """Repeat a call until the service answers."""
    for failures in count(1):
        try:
            return await ask()
        except Unreachable as error:
            pause = 2.0 ** min(failures, LONGEST_PAUSE)
            log.warning(
                "retry connecting to discovery service",
                reason=what,
                error=str(error),
                backoff=f"{pause:g}s",
            )
            await trio.sleep(pause * rng.uniform(0.8, 1.0))
    raise AssertionError("unreachable")
