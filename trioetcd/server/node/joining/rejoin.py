"""What an embedded replica with old data does at startup.

It starts with its data, and keeps its place if the leader calls it and its peer URL is unchanged.
Otherwise it gives up the data only when a voter confirms that the cluster has them, and it has the
right and the disk space to join again.  A cluster that is down, or was restored, forced, set back
or founded again, may lack what this directory holds.

The member has started by then, so its ports, files and settings have passed their checks.
"""

from __future__ import annotations

from contextlib import suppress

import trio

from trioetcd.actors.cluster.join_checks import share_url
from trioetcd.client.client import Client
from trioetcd.client.cluster import Member
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.components import Components, Seams
from trioetcd.server.node.joining.join import PUBLISH_RETRY, finds_leader, with_members_to_join
from trioetcd.server.node.joining.join_request import (
    open_join_client,
    raise_if_not_root,
    require_room,
)
from trioetcd.server.peer.join import CannotJoin, Verdict, ask_about_replica
from trioetcd.server.peer.protocol import Introduction
from trioetcd.server.storage.recovery import StartError, first_members
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.tasks import move_on_when


async def keeps_place(parts: Components, seams: Seams, log: Log) -> bool:
    """Wait until the leader calls (True), or the data may be discarded (False).

    Raises:
        StartError: the replica can neither continue nor join again; its data stay.
    """
    settings = parts.settings
    if not settings.join:
        known = [*parts.membership.voters, *first_members(settings).values()]
        settings = with_members_to_join(settings, seams, known)
    while not await _is_called(parts, log) or await _has_moved(parts):
        try:
            if await _vacate(parts, settings, seams, log):
                return False
        except CannotJoin as error:
            raise StartError(str(error)) from error
        await trio.sleep(PUBLISH_RETRY)
    return True


async def _is_called(parts: Components, log: Log) -> bool:
    """Wait briefly for the leader's call, which a removed replica does not get."""
    if not parts.removed.is_set():
        async with move_on_when(parts.removed):
            return await finds_leader(parts, log, parts.links.timeouts.connect)
    return False


async def _has_moved(parts: Components) -> bool:
    """Whether the cluster lists this replica at another peer URL.

    The leader's call does not rule that out: it may use a connection that the replica has opened.
    """

    def is_listed_elsewhere() -> bool:
        own = parts.membership.members.get(parts.member_id)
        if own is None or not own.is_replica:
            return False
        return not share_url(own.peer_urls, parts.settings.peer_urls)

    if is_listed_elsewhere():
        with suppress(EtcdError):  # `_vacate` asks the voters before it changes anything
            await parts.reads.current()  # an operator may have updated the URL
    return is_listed_elsewhere()


async def _vacate(parts: Components, settings: NodeSettings, seams: Seams, log: Log) -> bool:
    """Remove this replica if it has moved, and return whether it has no place any more.

    Raises:
        CannotJoin: it must keep its data.
    """
    async with open_join_client(settings, seams) as opened:
        client = opened.with_timeout(settings.request_timeout)
        try:
            members = await client.cluster.members()
            own = next((one for one in members if one.id == parts.member_id), None)
            if own and not own.is_replica:
                return False  # it was promoted
            verdicts = await _ask_voters(parts, seams, members)
            stays = own and share_url(own.peer_urls, settings.peer_urls)
            if not verdicts or (stays and Verdict.ACCEPTED in verdicts):
                return False
            is_listed = own is not None and own.name == settings.name  # else its id is another's
            # One denial counts: a voter that was healed or has dropped its log cannot tell.
            if Verdict.FOREIGN in verdicts or not (is_listed or Verdict.REMOVED in verdicts):
                raise _refusal(settings, "lacks writes of this replica")
            await _require_fit_to_join(parts, client, settings, seams)
            if is_listed:
                await client.cluster.remove(parts.member_id)
        except EtcdError as error:
            raise_if_not_root(error)
            log.warning("waiting for most voters, to check this replica's place", error=str(error))
            return False
    return True


async def _ask_voters(parts: Components, seams: Seams, members: list[Member]) -> set[Verdict]:
    """The verdicts of those that respond, on this replica's data."""
    standing, seconds = parts.peer_filter.standing().encode(), parts.links.timeouts.connect
    verdicts: set[Verdict] = set()

    async def ask(voter: int, url: str) -> None:
        caller = Introduction(parts.cluster_id, parts.member_id, voter, standing=standing)
        dialing = seams.network, seams.peer_tls, seams.rng
        if verdict := await ask_about_replica(*dialing, url, caller, seconds):
            verdicts.add(verdict)

    async with trio.open_nursery() as nursery:
        for member in members:
            for url in () if member.is_learner else member.peer_urls:
                nursery.start_soon(ask, member.id, url)
    return verdicts


async def _require_fit_to_join(
    parts: Components, client: Client, settings: NodeSettings, seams: Seams
) -> None:
    """Raises CannotJoin, EtcdError."""
    origin = parts.origins.own
    if not (origin.is_settled and origin.first):  # then any cluster with these ids confirms
        raise _refusal(settings, "does not know this replica")
    await require_room(client, settings, seams.disk)
    if parts.settings.join:  # the peer ports of founders have no users
        await client.auth.roles()  # like joining, this needs the role root


def _refusal(settings: NodeSettings, finding: str) -> CannotJoin:
    return CannotJoin(
        f"the cluster at {','.join(settings.join)} {finding}: it was restored, forced, set back or "
        "founded again, or is another one; to join it, delete the data directory "
        f"{settings.data_dir}"
    )
