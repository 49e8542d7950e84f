"""An operator who does exactly what a message says, while clients write to every machine.

A message offers *choices*, which semicolons or the lines of `doctor` separate.  The operator reads
one of them from left to right, and carries out each phrase.  A step that it does not understand
fails the test, and so does the loss of a write or a voter that the choice has not announced.
"""

import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from itertools import count

import trio

from tests.sim.checks.violations import LostWrite
from tests.sim.cluster import until
from tests.sim.damage.healing import damage, refusal
from tests.sim.damage.images import Image
from tests.sim.operators.procedures import Operator
from tests.sim.operators.site import Machine, Site
from tests.sim.operators.stories import roll_back, wipe
from tests.sim.restores import restore_from_own_log, restore_member
from trioetcd.wire.support.tasks import background_tasks

STEP_SECONDS = 2.0  # between two steps, in which clients keep writing
SILENCE_SECONDS = 9.0  # after which a stopped machine no longer causes a refusal
WRITE_SECONDS = 1.0
_VERBS = re.compile(r"\b(stop|(re)?start|(re)?move|delete|restore|join|replace|force|check)\b")
_GIVES_UP_OWN = re.compile("gives? up this member's writes|save what you need|lose the latest")
_GIVES_UP_THEIRS = re.compile(
    "gives? up (that cluster's|the later|the forced cluster's) writes|the writes that only it has"
    "|give those writes up"
)


@dataclass
class Scene:
    """The machines to which a message refers."""

    this: Machine  # which prints the message
    own: Site  # the members that share its data
    theirs: Site | None = None  # the other side, if there is one
    backup: bytes = b""
    returning: list[Machine] = field(default_factory=list)  # of `own`; `theirs` lists them, too
    copies: dict[Machine, Image] = field(default_factory=dict)  # earlier ones, of their volumes
    named: Machine | None = None  # a further member that the message names
    bystanders: Site | None = None  # another cluster, which the steps must not disturb
    response: str = ""  # to the operator's last command


def choice_in(text: str, beginning: str) -> str:
    """The part of a message from these words to the next choice."""
    assert beginning in text, text[:1000]
    rest = text[text.index(beginning) :]
    rest = re.sub(r"\n\s*#   ", ", ", rest)  # `doctor` indents a continuation
    rest = re.sub(r" \(if .*?\)", "", rest)  # for another state
    return re.split(r";|\n|, or (?=restart|check|move|stop|start|replace|save them)| \w+=", rest)[0]


type Step = Callable[["LiteralOperator"], Awaitable[None]]
_PHRASES: dict[str, Step] = {}


def _on(*phrases: str) -> Callable[[Step], Step]:
    def register(step: Step) -> Step:
        _PHRASES.update(dict.fromkeys(phrases, step))
        return step

    return register


class LiteralOperator:
    def __init__(self, operator: Operator, scene: Scene) -> None:
        self._operator = operator
        self._scene = scene
        self._this, self._own = scene.this, scene.own.machines
        self._theirs = scene.theirs.machines if scene.theirs else []
        self._others = [one for one in self._own if one is not scene.this]
        self._stopped: list[Machine] = []  # by the last step, to which "their" refers
        self._survivor = scene.this
        self._numbers = count()

    async def follow(self, choice: str) -> None:
        """Carry the choice out.  The side that it does not give up must then be complete."""
        phrases = re.compile("|".join(map(re.escape, sorted(_PHRASES, key=len, reverse=True))))
        assert not _VERBS.search(phrases.sub("", choice)), f"an unknown step in: {choice}"
        assert phrases.search(choice), f"no step in: {choice}"
        async with background_tasks() as nursery:
            for side in filter(None, (self._scene.own, self._scene.theirs)):
                for machine in side.machines:
                    nursery.start_soon(self._keep_writing, side, machine)
            if self._scene.bystanders:
                nursery.start_soon(self._scene.bystanders.watch)
            for phrase in phrases.findall(choice):
                await trio.sleep(STEP_SECONDS)
                await _PHRASES[phrase](self)
            await trio.sleep(STEP_SECONDS)
        await self._promised_by(choice).check()
        if self._scene.bystanders:
            await self._scene.bystanders.check()

    async def _keep_writing(self, side: Site, machine: Machine) -> None:
        while True:
            key = b"meanwhile/%d" % next(self._numbers)
            side.attempted.add(key)
            if not isinstance(await side.call(machine, "KV/Put", key=key), Exception):
                side.acknowledged.add(key)
            await trio.sleep(WRITE_SECONDS)

    def _promised_by(self, choice: str) -> Site:
        """The members and writes that a reader of the choice expects to have afterwards."""
        own, theirs = self._scene.own, self._scene.theirs
        if "to end the cluster and give up all of its writes" in choice:
            return own.copy("ended", [])
        if theirs is None:
            return own
        if _GIVES_UP_OWN.search(choice):
            theirs.attempted |= own.attempted
            return theirs.copy("chosen", [*theirs.machines, *self._scene.returning])
        if not _GIVES_UP_THEIRS.search(choice):
            raise LostWrite(f"only one side can keep its writes, but the advice is: {choice}")
        return own

    # -- Steps

    async def _stop(self, machines: list[Machine]) -> None:
        self._stopped = machines
        for machine in machines:
            await machine.stop()

    def _start(self, machines: list[Machine]) -> None:
        for machine in machines:
            if not machine.member.is_up:
                machine.start()

    async def _force(self, machine: Machine) -> None:
        self._survivor = machine
        await machine.stop()
        await trio.sleep(STEP_SECONDS)
        await self._operator.start_forced(machine)

    async def _join(self, machines: list[Machine]) -> None:
        for machine in machines:
            await wipe(machine)
        for machine in machines:
            machine.configure(join=self._survivor.member.settings.client_urls)
            machine.start()
            await until(lambda member=machine.member: member.node)

    @_on("stop the machines that have that cluster's data", "stop the forced cluster")
    @_on("stop the machines that have the later data", "stop all old members")
    @_on("stop the process on that machine")
    async def stop_other_side(self) -> None:
        await self._stop(self._theirs)

    @_on("stop it, and move its data directory away")
    async def retire_other_side(self) -> None:
        await self.stop_other_side()
        await self.empty_stopped()

    @_on("stop all members", "stop all members that share this one's data")
    async def stop_own_side(self) -> None:
        await self._stop(self._own)

    @_on("move their data directories away", "move its data directory away")
    async def empty_stopped(self) -> None:
        for machine in self._stopped:
            await wipe(machine)

    @_on("make sure that it runs", "start the other members", "start each of them with its data")
    async def start_others(self) -> None:
        self._start(self._theirs or self._own)
        await trio.sleep(STEP_SECONDS)

    @_on(
        "restore the former voters with a jump of the revision (see `trioetcd manual recovery "
        "'Take a force back'`)"
    )
    async def restore_own_side(self) -> None:
        await self.stop_own_side()  # a simulated process does not exit when it is removed
        await restore_from_own_log(self._this.member)
        self._this.start()
        await until(lambda: self._this.member.node)
        forced = self._theirs[0].member._nodes[-1].parts.store.revision
        assert self._this.member.node.parts.store.revision > forced
        await self.join_survivor()

    @_on("start those that were in that cluster", "start the emptied ones")
    async def start_returning(self) -> None:
        self._start(self._scene.returning)

    @_on("check the network")
    async def repair_network(self) -> None:
        self._scene.own.cluster.network.heal()

    @_on("move this one's data directory away and start it again", "start the replica without data")
    @_on("move this member's data directory away and start it again", "start it without data")
    @_on("start it with an empty data directory")
    async def restart_empty(self) -> None:
        await wipe(self._this)
        self._this.start()

    @_on("start that member with an empty data directory")
    @_on("start that machine with an empty data directory")
    @_on("restart that member with an empty data directory")
    async def restart_other_side_empty(self) -> None:
        await self.retire_other_side()
        self._start(self._theirs)

    @_on("move its data directory away, and start it with --join URL --replace")
    @_on("replace the member")
    async def replace_member(self) -> None:
        self._this.configure(replace=True)
        self._survivor = self._others[0]
        await self._join([self._this])

    @_on("replace the member if the other members have a leader")
    @_on("replace the member with one that does if the other members have a leader")
    async def replace_if_others_lead(self) -> None:
        """Otherwise the message leaves only its other choice, which is a restart with the data."""
        if any(one.member in self._scene.own.cluster.leaders for one in self._others):
            await self.replace_member()
        else:
            await self.restart_with_repairs()

    @_on("upgrade this member")
    async def upgrade(self) -> None:
        await self._restart()

    @_on("first add another voter")
    async def grow_and_leave(self) -> None:
        new = self._operator.new_machine()
        await self._join([new])
        await self._scene.own.require_write(new)
        self._operator.abandon(self._this)
        await self._this.member.node.leave()
        self._own[:] = [new]

    @_on("stop this member and delete its data")
    async def delete_this(self) -> None:
        await wipe(self._this)

    @_on("to join as a new member, delete its data directory")
    async def join_anew(self) -> None:
        self._survivor = self._others[0]
        await self._join([self._this])

    @_on("delete data/member/identity, and restart this one")
    async def forget_evidence(self) -> None:
        await damage(self._this.member, "identity")
        self._this.start()

    @_on(
        "stop each member that still refuses clients, delete its file member/identity, and start "
        "it again"
    )
    async def forget_evidence_in_turn(self) -> None:
        for machine in self._own:
            if refusal(machine.member):
                await machine.stop()
                await damage(machine.member, "identity")
                machine.start()
                await trio.sleep(STEP_SECONDS)

    @_on("start this one once with --force-new-cluster")
    @_on("first start it once with --force-new-cluster")
    async def force_this(self) -> None:
        await self._force(self._this)

    @_on("if this member still refuses clients, start it once with --force-new-cluster")
    async def force_if_needed(self) -> None:
        await trio.sleep(SILENCE_SECONDS)
        if refusal(self._this.member):
            await self.force_this()

    @_on("restart that member with --force-new-cluster")
    @_on("restart the other voter with --force-new-cluster")
    @_on("restart the member with the latest data with --force-new-cluster")
    async def force_other(self) -> None:
        """A scene lists the member with the latest data first."""
        await self._force((self._theirs or self._others)[0])

    @_on("stop it, and start one of them with --force-new-cluster")
    async def force_replica(self) -> None:
        await self._this.stop()
        self._own.remove(self._this)
        self._others[0].is_voter = True
        self._others[0].configure(replica=False)
        await self.force_other()

    @_on("let this one join it with an empty data directory")
    @_on("let the others join it with empty data directories")
    async def join_survivor(self) -> None:
        await self._join([one for one in self._own if one is not self._survivor])

    @_on("trioetcd manual recovery 'The majority is lost'", "recover with --force-new-cluster")
    async def recover_from_quorum_loss(self) -> None:
        await self.stop_own_side()
        await self._force(self._own[0])
        await self.join_survivor()

    @_on("start it with its usual settings and an empty data directory")
    async def start_absent_empty(self) -> None:
        await self._stop([one for one in self._own if not one.member.is_up])
        await self.empty_stopped()
        self._start(self._own)

    @_on("restore a backup")
    async def restore(self) -> None:
        await restore_member(self._this.member, self._scene.backup)
        self._this.start()

    async def _restart(self, **settings: object) -> None:
        await self._this.stop()
        self._this.configure(**settings)
        self._this.start()

    @_on("add --replace")
    async def restart_replacing(self) -> None:
        await self._restart(replace=True)

    @_on("to replace that member, use its --name")
    async def take_name(self) -> None:
        self._this.configure(name=self._this.member.name)

    @_on("choose another --name")
    async def restart_renamed(self) -> None:
        await self._restart(name="another")

    @_on("remove the lost one with `member remove`", "promote or remove it")
    async def remove_named(self) -> None:
        await self._scene.own.require("MemberRemove", through=self._own[0], ID=self._scene.named.id)

    @_on("promote or remove it first")
    async def remove_running_learner(self) -> None:
        self._own.remove(self._scene.named)
        self._operator.abandon(self._scene.named)
        await self.remove_named()

    @_on("first remove the old member with `trioetcd ctl member remove`")
    async def remove_and_repeat(self) -> None:
        await self.remove_named()
        await self._restart()

    @_on("restart the member with --auto-repair")
    async def restart_with_repairs(self) -> None:
        await self._restart(auto_repair=True)

    @_on("start this member without that flag", "start it without that flag")
    async def restart_without_force(self) -> None:
        await self._restart(force_new_cluster=False)

    @_on("stop them first")
    async def stop_other_side_and_repeat(self) -> None:
        await self.stop_other_side()
        await self._restart()

    @_on("move the wrong log's files away")
    async def restart_without_log(self) -> None:
        await damage(self._this.member, "log")
        self._this.start()

    @_on("move member/wal and member/snap away")
    async def put_copy_back(self) -> None:
        await self._this.stop()
        self._scene.copies[self._this].put_back(self._this.member)
        self._this.start()

    @_on("start each with its own copy or an empty data directory")
    async def start_copies(self) -> None:
        await roll_back({one: self._scene.copies.get(one, Image({}, None)) for one in self._others})
        self._start(self._others)
