"""doctor --can-stop: gathers the facts for `can_stop.decide`, and prints its verdict."""

from __future__ import annotations

from dataclasses import asdict

from trioetcd.cli.ctl.doctor.can_stop import Verdict, decide
from trioetcd.cli.ctl.monitor.cluster_facts import ClusterFacts, gather_facts, wait_for_disks
from trioetcd.cli.ctl.output.answer import own_answer
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.errors import CommandFailed, Exit, Misused
from trioetcd.cli.formatting import one_line


async def check_stop(session: Session, member: str) -> None:
    """Raises CommandFailed unless the member with this name or ID can stop."""
    verdict = await _look(session, member)
    # A member may apply one entry while it is still storing it, and may have listed the members
    # before it had caught up.  A second look is safe from both.
    if verdict.can_stop:
        verdict = await _look(session, member)
    lines = [
        f"{member} {'can' if verdict.can_stop else 'cannot'} stop: {verdict.reason}",
        *(f"    {fault}" for fault in verdict.faults),
        *(f"    not checked: {what}" for what in verdict.unchecked),
    ]
    text = "".join(f"{one_line(line)}\n" for line in lines)
    session.show(own_answer(text, lambda: {"member": member, **asdict(verdict)}))
    if not verdict.can_stop:
        raise CommandFailed("", Exit.ERROR)


async def _look(session: Session, member: str) -> Verdict:
    facts = await gather_facts(session)
    member_id = 0 if facts.list_error else _id_of(member, facts)
    await wait_for_disks(session, facts)
    return decide(facts, member_id)


def _id_of(member: str, facts: ClusterFacts) -> int:
    """Raises Misused unless exactly one member has this name or ID."""
    names = {one.member_id: one.name for one in (*facts.members, *facts.replicas) if one.member_id}
    names |= {one.ID: one.name for one in facts.unstarted}
    digits = member.lower().lstrip("0")
    found = [number for number, name in names.items() if member == name or digits == f"{number:x}"]
    if len(found) != 1:
        listed = ", ".join(sorted(f"{name} ({number:x})" for number, name in names.items()))
        who = "several members have" if found else "no member has"
        raise Misused(one_line(f'{who} the name or ID "{member}"; the members are {listed}'))
    return found[0]
