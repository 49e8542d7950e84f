"""What an embedded replica with old data does at startup.

It starts with its data, and keeps its place if the leader calls it.  Otherwise it gives up the data
only when it has disk space to join again, and a voter of its own history confirms its removal.  A
cluster that is down, or was restored, forced or founded again, may lack what this directory holds.

The member has started by then, so its ports, files and settings have passed their checks.
"""

from __future__ import annotations

import trio

from trioetcd.actors.cluster.join_checks import share_url
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.components import Components, Seams
from trioetcd.server.node.join import PUBLISH_RETRY, finds_leader, with_members_to_join
from trioetcd.server.node.join_request import open_join_client, require_room
from trioetcd.server.node.storage.recovery import StartError, first_members
from trioetcd.server.peer.join import CannotJoin, ask_if_removed
from trioetcd.server.peer.protocol import Introduction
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
    while not await _is_called(parts, log):
        try:
            urls = await _vacate(settings, seams, parts.member_id)
        except CannotJoin as error:
            raise StartError(str(error)) from error
        except EtcdError as error:
            log.warning("failed to check this replica's place", error=str(error))
        else:
            if await _confirms_removal(parts, seams, urls):
                return False
        await trio.sleep(PUBLISH_RETRY)
    return True


async def _is_called(parts: Components, log: Log) -> bool:
    """Wait briefly for the leader's call, which a removed replica does not get."""
    if not parts.removed.is_set():
        async with move_on_when(parts.removed):
            return await finds_leader(parts, log, parts.links.timeouts.connect)
    return False


async def _vacate(settings: NodeSettings, seams: Seams, member_id: int) -> list[str]:
    """Remove this replica if it has moved; return the voters' peer URLs, or none if it stays.

    Raises:
        CannotJoin, EtcdError
    """
    async with open_join_client(settings, seams) as client:
        cluster = client.with_timeout(settings.request_timeout).cluster
        members = await cluster.members()
        own = next((one for one in members if one.id == member_id), None)
        if own and (not own.is_replica or share_url(own.peer_urls, settings.peer_urls)):
            return []
        await require_room(client, settings, seams.disk)
        if own and own.name == settings.name:  # in another history, the id may be another's
            await cluster.remove(member_id)
    return [url for one in members if not one.is_learner for url in one.peer_urls]


async def _confirms_removal(parts: Components, seams: Seams, urls: list[str]) -> bool:
    """Whether a voter of this history has the removal; False if none responds.

    Raises:
        StartError: those that respond deny it, or the history of the data is unknown.
    """
    standing = parts.peer_filter.standing()
    caller = Introduction(parts.cluster_id, parts.member_id, 0, standing=standing.encode())
    seconds, denials = parts.links.timeouts.connect, []
    for url in urls:
        found = await ask_if_removed(seams.network, seams.peer_tls, seams.rng, url, caller, seconds)
        if found and standing.origin.is_settled and standing.origin.first:
            return True
        if found is not None:
            denials.append(url)
    if denials:
        raise StartError(
            f"the cluster at {','.join(denials)} does not know this replica: it was restored, "
            "forced or founded again, or is another one; to join it, delete the data directory "
            f"{parts.settings.data_dir}"
        )
    return False
