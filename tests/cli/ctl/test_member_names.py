"""Commands that take a member's id also take its name."""

import pytest
import trio

from tests.cli.ctl.terminal import open_terminal, say
from trioetcd.cli.ctl.session import Session
from trioetcd.wire.errors import PermissionDenied
from trioetcd.wire.pb import etcdserverpb as pb

MEMBERS = {0xA: "first", 0xB: "a", 0xC: "beef", 0xD: "twin", 0xE: "twin", 0xF: ""}
COMMANDS = [
    "member remove",
    "member promote",
    "member update --peer-urls=http://a:1",
    "move-leader",
]


@pytest.fixture
def targets(monkeypatch) -> list[int]:
    """The ids in the requests to a cluster of MEMBERS."""
    found: list[int] = []

    async def call(self, path, request, kind, **options):
        if kind is pb.MemberListResponse:
            return kind(members=[pb.Member(ID=id, name=name) for id, name in MEMBERS.items()])
        if kind is not pb.StatusResponse:
            found.append(request.targetID if kind is pb.MoveLeaderResponse else request.ID)
        return kind()

    monkeypatch.setattr(Session, "call", call)
    monkeypatch.setattr(Session, "call_at", lambda self, endpoint, *rest: call(self, *rest[:3]))
    return found


@pytest.mark.parametrize("command", COMMANDS)
async def test_a_name_selects_its_member_unless_it_is_also_an_id(command, targets):
    async with open_terminal() as terminal:
        for word in ("first", "a", "beef", "b", "99"):
            await say(terminal, *command.split(), word)
    assert targets == [0xA, 0xA, 0xC, 0xB, 0x99]


@pytest.mark.parametrize("command", COMMANDS)
async def test_an_unknown_empty_or_ambiguous_name_changes_nothing(command, targets):
    async with open_terminal(is_terminal=True) as terminal:
        for word, text in (("twin", "d, e"), ("", "invalid syntax"), ("other", "a, beef, first")):
            done = await terminal.run(*command.split(), word)
            assert (done.status, text in done.err) == (128, True), done
    assert targets == []


async def test_a_name_and_its_id_give_the_same_output():
    async with open_terminal(name="infra1") as terminal:
        number = (await say(terminal, "member", "list")).partition(",")[0]
        words = ("member", "update", "--peer-urls=http://a:1")
        assert await say(terminal, *words, "infra1") == await say(terminal, *words, number)


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("failure", ["denied", "timeout"])
async def test_an_id_works_without_the_member_list(
    command, failure, targets, monkeypatch, autojump_clock
):
    respond, listings = Session.call, []

    async def call(self, path, request, kind, **options):
        if kind is pb.MemberListResponse:
            listings.append(request)
            if failure == "denied":
                raise PermissionDenied
            with self.limit():
                await trio.sleep_forever()
        return await respond(self, path, request, kind, **options)

    monkeypatch.setattr(Session, "call", call)
    async with open_terminal() as terminal:
        await say(terminal, *command.split(), "8e9e05c52164694d")
        assert listings == []  # so a cluster that is down costs one timeout, as with etcdctl
        await say(terminal, *command.split(), "b")
        assert (await terminal.run(*command.split(), "first")).status == 1
    assert targets == [0x8E9E05C52164694D, 0xB]
