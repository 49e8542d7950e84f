"""The model of anything that one block at a time holds under a lease."""

from dataclasses import dataclass, field

import trio

from tests.sim.recipes.faults import revoke_lease
from tests.sim.recipes.program import Program, Trouble
from tests.sim.recipes.violations import LeftBehind, TwoHolders, UnnoticedLoss, WrongToken
from tests.sim.recipes.world import TTL

NOTICE_SECONDS = 1.0  # within which a connected holder notices that its lease was revoked
REVOKE_CHANCE = 0.15  # of a block, in a run in which an operator revokes leases


@dataclass(eq=False)
class Holder:
    """One run of a block."""

    program: Program
    lease: int
    token: int | None = None
    entered: float = field(default_factory=trio.current_time)
    is_overtaken: bool = False  # a later holder has begun before this one ended

    def __str__(self) -> str:
        return f"{self.program.name} (lease {self.lease:x}, token {self.token})"

    @property
    def is_revoked(self) -> bool:
        return self.lease in self.program.world.revoked

    @property
    def may_be_late(self) -> bool:
        """Whether it can learn of a loss only afterwards.  A partition is no such excuse."""
        return self.is_revoked or self.program.had(Trouble.PAUSED, self.entered)

    def check_normal_exit(self) -> None:
        """Its `async with` has raised nothing."""
        if self.is_overtaken and not self.is_revoked:
            raise UnnoticedLoss(f"{self} was overtaken, and got no error")


class Exclusion:
    """Holders do not overlap, and their tokens grow."""

    def __init__(self, what: str) -> None:
        self._what = what
        self._inside: list[Holder] = []
        self._latest: Holder | None = None

    async def work(self, holder: Holder, seconds: float = 0.0) -> None:
        """Be the body of the holder's block, for at least so long."""
        self._enter(holder)
        try:
            await work(self._what, holder, seconds)
        finally:
            self._inside.remove(holder)

    def _enter(self, holder: Holder) -> None:
        for other in self._inside:
            if not holder.may_be_late:
                if not other.may_be_late:
                    raise TwoHolders(f"{self._what}: {holder} begins while {other} runs")
                other.is_overtaken = True
        latest = self._latest
        if latest is None or holder.token is None or holder.token > latest.token:
            self._latest = holder
        elif holder.token == latest.token or not holder.may_be_late:
            raise WrongToken(f"{self._what}: {holder} follows {latest}")
        self._inside.append(holder)


async def work(what: str, holder: Holder, seconds: float = 0.0) -> None:
    """Work for a moment.  If the lease is in danger, often continue until cancelled."""
    program, world = holder.program, holder.program.world

    def has_keys() -> bool:
        return any(one.lease == holder.lease for one in world.store.now().values())

    program.note(f"{what}: {holder} begins")
    if not has_keys() and not holder.may_be_late:
        raise LeftBehind(f"{what}: {holder} has no key that would expire after a crash")
    if world.has_fault("revoked-lease") and program.rng.random() < REVOKE_CHANCE:
        world.note_fault("revoked-lease", str(holder))
        world.nursery.start_soon(revoke_lease, world, holder.lease)
    await program.sleep(seconds + program.rng.choice((0, 0.02, 0.1, 0.2)) * program.rng.random())
    if program.lingers_until > trio.current_time():
        await program.sleep(program.lingers_until - trio.current_time())
    if program.rng.random() < 0.8:
        while program.unreachable_since <= trio.current_time():
            await program.sleep(TTL / 12)
            if not has_keys() and not holder.may_be_late:
                raise UnnoticedLoss(f"{what}: {holder} runs although its lease has expired")
    if holder.is_revoked and not has_keys():
        await program.sleep(NOTICE_SECONDS)
        if not program.had(Trouble.OUT_OF_TOUCH, holder.entered):
            raise UnnoticedLoss(f"{what}: {holder} runs although its lease was revoked")
    program.note(f"{what}: {holder} ends")
