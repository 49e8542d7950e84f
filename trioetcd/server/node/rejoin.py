"""What an embedded replica with old data does at startup.

It starts with its data, and keeps its place if the leader calls it.  Otherwise it gives up the data
only when it has the right and the disk space to join again, the cluster has its last writes, and a
voter of its own history confirms its removal.  A cluster that is down, or was restored, forced, set
back or founded again, may lack what this directory holds.

The member has started by then, so its ports, files and settings have passed their checks.
"""

from __future__ import annotations

from collections.abc import Sequence

import trio
from google.protobuf.message import DecodeError

from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.cluster.join_checks import share_url
from trioetcd.actors.mvcc.store import Store
from trioetcd.client.client import Client
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.components import Components, Seams
from trioetcd.server.node.join import PUBLISH_RETRY, finds_leader, with_members_to_join
from trioetcd.server.node.join_request import (
    cluster_status,
    open_join_client,
    raise_if_not_root,
    require_room,
)
from trioetcd.server.node.storage.recovery import StartError, first_members
from trioetcd.server.peer.join import CannotJoin, ask_if_removed
from trioetcd.server.peer.protocol import Introduction
from trioetcd.wire.errors import Compacted, EtcdError, FutureRevision
from trioetcd.wire.pb.mvccpb import KeyValue
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.tasks import move_on_when

COMPARED_REVISIONS = 16  # the last ones may be deletions, which prove little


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
            urls = await _vacate(parts, settings, seams, log)
        except CannotJoin as error:
            raise StartError(str(error)) from error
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


async def _vacate(parts: Components, settings: NodeSettings, seams: Seams, log: Log) -> list[str]:
    """Remove this replica if it has moved; return the voters' peer URLs, or none if it may stay.

    Raises:
        CannotJoin: it must keep its data.
    """
    async with open_join_client(settings, seams) as opened:
        client = opened.with_timeout(settings.request_timeout)
        try:
            members = await client.cluster.members()
            own = next((one for one in members if one.id == parts.member_id), None)
            if own and (not own.is_replica or share_url(own.peer_urls, settings.peer_urls)):
                return []
            await require_room(client, settings, seams.disk)
            if parts.settings.join:
                await client.auth.roles()  # like joining, this needs the role root
                is_behind = await _lacks_last_writes(client, parts.store)
            else:  # the peer ports of founders have no users and show no keys
                is_behind = (await cluster_status(client)).header.revision < parts.store.revision
            if is_behind:
                raise CannotJoin(_refusal(settings, settings.join, "lacks writes of this replica"))
            if own and own.name == settings.name:  # in another history, the id may be another's
                await client.cluster.remove(own.id)
        except EtcdError as error:
            raise_if_not_root(error)
            log.warning("waiting for most voters, to check this replica's place", error=str(error))
            return []
    return [url for one in members if not one.is_learner for url in one.peer_urls]


async def _lacks_last_writes(client: Client, store: Store) -> bool:
    """Whether the cluster differs at the store's last revisions, as far as both still have them.

    Ids cannot tell that: a cluster that was set back gives them out again.

    Raises:
        CannotJoin, EtcdError
    """
    try:
        await client.get("any", revision=store.revision)
        for revision in range(store.revision, 1, -1)[:COMPARED_REVISIONS]:
            for event in store.events(revision, revision, 1):
                theirs = await client.get(event.key, revision=revision)
                ours = None if event.dead else (revision, KeyValue.FromString(event.keyvalue).value)
                if ours != (theirs and (theirs.mod_revision, theirs.value)):
                    return True
    except FutureRevision:
        return True
    except Compacted:
        pass
    except (DatabaseDamaged, DecodeError) as error:
        raise CannotJoin(
            f"this replica's data are damaged ({error}) and cannot be compared with the cluster's; "
            "to join again, delete its data directory"
        ) from error
    return False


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
        raise StartError(_refusal(parts.settings, denials, "does not know this replica"))
    return False


def _refusal(settings: NodeSettings, urls: Sequence[str], finding: str) -> str:
    return (
        f"the cluster at {','.join(urls)} {finding}: it was restored, forced, set back or founded "
        f"again, or is another one; to join it, delete the data directory {settings.data_dir}"
    )
