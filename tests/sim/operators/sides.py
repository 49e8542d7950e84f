"""The invariant that a side without a leader decides nothing for good.

A *side* is a group of machines with the same data and the same leader.  A member that has a quorum
may exit, or give up its data, only while another side of its cluster has a leader.  Until then it
may at most refuse clients, which the checks of `Site` limit.
"""

import math
from collections import defaultdict

import trio

from tests.sim.checks.violations import NeedlessSurrender
from tests.sim.operators.site import Machine, Site

LOOK_SECONDS = 0.25
# For so long a leader counts: a member that gives way at startup shows that only after a request
# timeout.
LEADER_SECONDS = 9.0


async def watch_sides(site: Site) -> None:
    """Check the invariant for the members of a site, until cancelled."""
    led_at: defaultdict[Machine, float] = defaultdict(lambda: -math.inf)
    had_leader: set[tuple[Machine, int]] = set()  # with the number of its boot
    while True:
        now = trio.current_time()
        for machine in (*site.machines, *site.retired):
            if (node := machine.member.node) and node.parts.raft.status.is_leader:
                led_at[machine] = now
        for machine in site.machines:
            has_quorum = (machine, machine.member.boots) in had_leader or _is_only_voter(machine)
            is_outranked = any(
                now - at <= LEADER_SECONDS for other, at in led_at.items() if other is not machine
            )
            if has_quorum and not is_outranked and (how := _surrender(machine)):
                who = f"{machine.member.name} of {site.name}"
                raise NeedlessSurrender(f"{who} {how}, although no other machine leads")
        had_leader = {(one, one.member.boots) for one in site.machines if _has_leader(one)}
        await trio.sleep(LOOK_SECONDS)


def _has_leader(machine: Machine) -> bool:
    return bool((node := machine.member.node) and node.parts.raft.status.leader)


def _is_only_voter(machine: Machine) -> bool:
    node = machine.member.node
    return node is not None and [one.id for one in node.parts.membership.voters] == [machine.id]


def _surrender(machine: Machine) -> str:
    member = machine.member
    if member.node is None:
        return f"has exited ({member.failure})" if member.failure else ""
    return "abstains" if member.node.parts.core.abstainer else ""
