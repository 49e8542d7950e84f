"""When a history's origin is settled, and when a new member may adopt it."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio

from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.origin import EMPTY, Origin, digest
from trioetcd.actors.cluster.view import ClusterView
from trioetcd.actors.raft.types import Entry, EntryType
from trioetcd.server.healing.identity import Identity
from trioetcd.server.healing.origins import Origins
from trioetcd.server.peer.timeouts import PeerTimeouts
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.support.tasks import background_tasks

FOUNDED, RESTORED = Origin(EMPTY, 6, is_settled=True), Origin(10, 6, is_settled=True)
FIRST_ENTRY = Entry(EntryType.NORMAL, 1, 1, b"")


def view(*have_run: int) -> ClusterView:
    urls = dict.fromkeys(have_run, ("http://host:2379",))
    return ClusterView(
        0xC, tuple(Member(one, client_urls=urls.get(one, ())) for one in range(1, 6))
    )


class NewMember:
    """Raft and the links of member 1 of five.  The peers in `views` respond."""

    def __init__(self, entries: list[Entry], views: dict[int, ClusterView]) -> None:
        self.id, self.abstainer, self.views, self.timeouts = 1, None, views, PeerTimeouts(1.0)
        self.log = SimpleNamespace(
            offset=0,
            committed=0,
            last_index=len(entries),
            term=lambda _: 0,
            entries=lambda: entries,
        )
        file = SimpleNamespace(identity=Identity(1, 0xC), save=trio.lowlevel.checkpoint)
        file.identity.origin = Origin(EMPTY)
        self.origins = Origins(file, self, self, None, self, None, NullLog(), lambda: 0)

    async def ask_members(self, urls, peer: int) -> ClusterView | None:
        return self.views.get(peer)

    def abstain(self, reason: str) -> None:
        self.abstainer = reason

    def retry(self) -> None:
        pass

    async def enter(self, origin: Origin, seconds: float) -> str:
        async with background_tasks() as nursery:
            await nursery.start(self.origins.run)
            with trio.move_on_after(seconds):
                await self.origins.enter(origin, Member(2))
        if self.abstainer:
            return "abstains"
        return "adopts" if self.origins.own.is_settled else "waits"


def test_an_origin_is_settled_when_the_first_request_is_committed():
    member = NewMember([FIRST_ENTRY, Entry(EntryType.NORMAL, 2, 2, b"request")], {})
    for committed in range(3):
        member.log.committed = committed
        assert member.origins.own == Origin(EMPTY, digest(b"request"), committed == 2)


@pytest.mark.parametrize(
    ("witnesses", "has_waited", "outcome"),
    [
        ((2, 3, 4), False, "adopts"),
        ((2, 3), False, "waits"),
        ((2, 3), True, "adopts"),
        ((2,), True, "waits"),
    ],
)
async def test_enough_voters_must_deny_that_a_new_member_has_run(
    witnesses, has_waited, outcome, autojump_clock
):
    member = NewMember([], dict.fromkeys(witnesses, view(2, 3, 4, 5)))
    seconds = 0.5 + has_waited * member.timeouts.connect
    assert await member.enter(FOUNDED, seconds) == outcome


async def test_a_member_without_data_abstains_if_one_voter_has_seen_it_run(autojump_clock):
    member = NewMember([], {2: view(2, 3), 3: view(1, 2, 3)})
    assert await member.enter(FOUNDED, 0.5) == "abstains"


@pytest.mark.parametrize(
    ("entries", "origin", "outcome"),
    [
        ([], RESTORED, "adopts"),
        ([FIRST_ENTRY], FOUNDED, "adopts"),
        ([FIRST_ENTRY], RESTORED, "abstains"),
    ],
)
async def test_a_log_is_continued_only_from_the_same_initial_data(
    entries, origin, outcome, autojump_clock
):
    member = NewMember(entries, dict.fromkeys((2, 3, 4), view(2, 3, 4)))
    assert await member.enter(origin, 0.5) == outcome
