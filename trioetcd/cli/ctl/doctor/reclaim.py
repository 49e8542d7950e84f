"""reclaim: compacts and defragments a full database, or shows what fills it.

Each step depends on the one before: a database that is still full raises its alarm again at the
next write, so the alarm is disarmed only when there is free space.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.doctor.disk_space import (
    FULL_DISK,
    FULL_DISK_BYTES,
    FULL_SHARE,
    DiskFacts,
    disks_of,
    is_fragmented,
    is_nearly_full,
    quota_of,
    size_of,
    used_of,
)
from trioetcd.cli.ctl.doctor.findings import format_mib, name_of
from trioetcd.cli.ctl.endpoints import reason_of
from trioetcd.cli.ctl.monitor.cluster_facts import ClusterFacts, MemberFacts, gather_facts
from trioetcd.cli.ctl.output.answer import own_answer
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.errors import CommandFailed, Exit
from trioetcd.cli.formatting import one_line
from trioetcd.cli.pflag import Flag
from trioetcd.client.values import ALL, prefix_end
from trioetcd.wire.errors import Compacted, EtcdError
from trioetcd.wire.go import go_quote
from trioetcd.wire.pb import etcdserverpb

MEMBER_SECONDS = 3600.0  # limit in seconds for one member; a large database takes minutes
SHRUNK_SHARE = 0.9  # largest share of the old size that counts as freed, if the quota is unknown
SHOWN_PREFIXES = 3
FULL_ADVICE = (
    "writes stay refused: delete keys (trioetcd ctl del PREFIX --prefix), or start members with",
    "a larger --quota-backend-bytes; then run this command again",
)
_MAINTENANCE = "/etcdserverpb.Maintenance"
_Alarm = etcdserverpb.AlarmRequest


@dataclass
class Report:
    """The steps and their results: text is printed at once, JSON at the end."""

    session: Session
    compacted: int = 0
    # Size before, size after, quota.
    sizes: dict[str, tuple[int, int, int]] = field(default_factory=dict)
    disarmed: list[str] = field(default_factory=list)

    def say(self, line: str) -> None:
        if self.session.style.format == "simple":
            self.session.console.print(f"{one_line(line)}\n")

    def show(self) -> None:
        """Print the result.  Raises CommandFailed if it has no form in the output format."""
        if self.session.style.format == "simple":
            return
        names = ("before", "after", "quota")
        sizes = [
            {"member": name, **dict(zip(names, found, strict=True))}
            for name, found in self.sizes.items()
        ]
        payload = {"compacted": self.compacted, "members": sizes, "disarmed": self.disarmed}
        self.session.show(
            own_answer("", lambda: payload),
        )


async def reclaim(invocation: Invocation) -> None:
    invocation.no_arguments("reclaim takes no arguments")
    session = invocation.session
    if session.style.format not in ("simple", "json"):
        text = f"{session.style.format} not supported as output format"
        raise CommandFailed(text, Exit.BAD_FEATURE)
    report = Report(session)
    facts = await _ask_all(session)
    for one in facts.members:
        if one.error:
            session.console.complain(f"{name_of(one)} is left as it is: {one.error}")
    if not invocation.parsed.is_on("keep-history"):
        await _compact(session, _voters(facts), report)
        facts = await _ask_all(session)
    before = _voters(facts)
    for one in before:
        await _defragment(session, one, report)
    facts = await _ask_all(session)
    after = _voters(facts)
    sizes = {one.member_id: size_of(one) for one in before}
    for one in after:
        was = sizes.get(one.member_id, size_of(one))
        report.sizes[name_of(one)] = (was, size_of(one), quota_of(one))
    full = [one for one in after if _is_full(one, sizes)]
    if full:
        report.show()
        raise CommandFailed(await _what_fills(session, full))
    if disks := _full_disks(facts):
        report.show()
        lines = [*map(str, disks), *await _largest(session), FULL_DISK.removeprefix("# ")]
        raise CommandFailed(
            "\n".join(["a disk is still nearly full, so writes stay refused", *lines])
        )
    unseen = await _disarm(session, facts.members, after[-1].endpoint, report)
    report.show()
    if unseen:
        raise CommandFailed(
            f"NOSPACE of {', '.join(map(name_of, unseen))} stays, which does not answer: name its "
            "endpoint with --endpoints, or if it is lost, remove it and run `trioetcd ctl "
            "alarm disarm`"
        )


async def _ask_all(session: Session) -> ClusterFacts:
    """Ask all members.  Raises CommandFailed if no voting member answers."""
    facts = await gather_facts(session)
    if not _voters(facts):
        silent = [
            f"{name_of(one)} {f'does not answer: {one.error}' if one.error else 'is a learner'}"
            for one in facts.members
        ]
        raise CommandFailed("; ".join(silent), Exit.BAD_CONNECTION)
    return facts


def _voters(facts: ClusterFacts) -> list[MemberFacts]:
    """Voting members that answer, the leader last: a member does not answer while it defragments.

    Learners refuse to be compacted and defragmented.
    """

    def leads(one: MemberFacts) -> bool:
        return one.status is not None and one.status.leader == one.member_id

    found = [one for one in facts.members if one.status is not None and not one.status.isLearner]
    return sorted(found, key=leads)


# Steps


async def _compact(session: Session, voters: Sequence[MemberFacts], report: Report) -> None:
    """Compact the store at every member.

    A member answers when it has finished itself, but a revision can be compacted only once.  So
    each member is asked for another revision, and the last one for the newest.
    """
    newest = max(one.status.header.revision for one in voters if one.status is not None)
    for place, one in enumerate(reversed(voters)):
        revision = newest - (len(voters) - 1 - place)
        if revision < 1:
            continue
        request = etcdserverpb.CompactionRequest(revision=revision, physical=True)
        with suppress(Compacted):
            await session.call_at(
                one.endpoint,
                "/etcdserverpb.KV/Compact",
                request,
                etcdserverpb.CompactionResponse,
                MEMBER_SECONDS,
            )
            report.compacted = revision
    if report.compacted:
        report.say(f"compacted revision {report.compacted}")


async def _defragment(session: Session, one: MemberFacts, report: Report) -> None:
    """Defragment the members.  Raises CommandFailed if one fails, as the next steps need it."""
    disks = disks_of(one)
    if disks and disks[0].free < used_of(one):  # the attempt would fill the disk
        report.say(f"{name_of(one)} is not defragmented: its disk has no space for a copy")
        return
    is_disk_short = any(disk.is_nearly_full for disk in disks)
    if not (is_fragmented(one) or is_nearly_full(one) or is_disk_short):
        return
    try:
        await session.call_at(
            one.endpoint,
            f"{_MAINTENANCE}/Defragment",
            etcdserverpb.DefragmentRequest(),
            etcdserverpb.DefragmentResponse,
            MEMBER_SECONDS,
        )
    except (EtcdError, CommandFailed) as error:
        text = f"{name_of(one)} could not be defragmented: {reason_of(error)}"
        raise CommandFailed(text) from error
    report.say(f"defragmented {name_of(one)}, which had {format_mib(size_of(one))}")


def _full_disks(facts: ClusterFacts) -> list[DiskFacts]:
    return [disk for one in facts.members for disk in disks_of(one) if disk.room < FULL_DISK_BYTES]


def _is_full(one: MemberFacts, before: dict[int, int]) -> bool:
    if quota_of(one):
        return is_nearly_full(one, FULL_SHARE)
    return size_of(one) > SHRUNK_SHARE * before.get(one.member_id, 0)


async def _disarm(
    session: Session, members: Sequence[MemberFacts], endpoint: str, report: Report
) -> list[MemberFacts]:
    """Disarm alarms about disk space; other alarms have other causes.

    Returns the members whose alarm stays, because it is unknown whether they have space.
    """
    known = {one.member_id: one for one in members}
    unseen = []
    answer = await _alarm(session, endpoint, _Alarm(action=_Alarm.GET))
    for alarm in answer.alarms:
        if alarm.alarm != etcdserverpb.NOSPACE:
            continue
        member, one = alarm.memberID, known.get(alarm.memberID)
        if one is not None and one.error:
            unseen.append(one)
            continue
        request = _Alarm(action=_Alarm.DEACTIVATE, memberID=member, alarm=alarm.alarm)
        await _alarm(session, endpoint, request)
        report.disarmed.append(name_of(one) if one is not None else f"{member:x}")
    for name, (_, size, quota) in report.sizes.items():
        of_quota = f" of {format_mib(quota)}" if quota else ""
        report.say(f"{name} has {format_mib(size)}{of_quota}")
    if any(is_nearly_full(one) for one in members if one.status is not None):
        report.say("which is nearly full: delete keys, or raise --quota-backend-bytes")
    if report.disarmed:
        again = "" if unseen else ": writes are taken again"
        report.say(f"disarmed NOSPACE of {', '.join(report.disarmed)}{again}")
    return unseen


async def _alarm(
    session: Session, endpoint: str, request: etcdserverpb.AlarmRequest
) -> etcdserverpb.AlarmResponse:
    path = f"{_MAINTENANCE}/Alarm"
    return await session.call_at(endpoint, path, request, etcdserverpb.AlarmResponse)


async def _what_fills(session: Session, full: Sequence[MemberFacts]) -> str:
    """Show the largest prefixes, if nothing can be reclaimed."""
    sizes = ", ".join(
        f"{name_of(one)} has {format_mib(size_of(one))} of "
        + (format_mib(quota_of(one)) if quota_of(one) else "an unknown quota")
        for one in full
    )
    lines = [f"the keys of today fill the database: {sizes}", *await _largest(session)]
    return "\n".join([*lines, *FULL_ADVICE])


async def _largest(session: Session) -> list[str]:
    """A line for each of the largest prefixes; none if they cannot be read."""
    try:
        found = await largest_prefixes(session, SHOWN_PREFIXES)
    except (EtcdError, CommandFailed):
        return []
    return [
        f"  {go_quote(one.text)}: {one.keys} keys, about {format_mib(one.size)}" for one in found
    ]


COMMANDS = [
    Command(
        ("reclaim",),
        "Frees space in a full database: compacts, defragments, and disarms the alarm if it helped",
        reclaim,
        flags={
            "keep-history": Flag(False, "do not compact: old revisions can still be read"),
        },
    )
]


# The largest prefixes, by counting keys and sampling values

MAX_PREFIXES = 50  # prefixes on one level; each takes two calls
SAMPLE = 10  # keys of each prefix whose values are read
LEVELS = 3
# A part ends at a separator, or else before the first number: `/registry/pods/a`, `user:7`,
# `key17`.
_FIRST_PART = re.compile(rb"/*[^/:.]*[/:.]|\D*", re.DOTALL)


@dataclass(frozen=True)
class Prefix:
    text: bytes
    keys: int
    size: int  # bytes, estimated from the sample


async def largest_prefixes(session: Session, count: int) -> list[Prefix]:
    """The prefixes by size, the largest first.  Raises EtcdError or CommandFailed."""
    found: list[Prefix] = []
    within = b""
    for _ in range(LEVELS):
        deeper = await _parts(session, within)
        if found and len(deeper) < 2:
            break
        found = deeper
        if len(found) != 1:
            break
        within = found[0].text
    return sorted(found, key=lambda one: -one.size)[:count]


async def _parts(session: Session, within: bytes) -> list[Prefix]:
    """The prefixes one part longer than a prefix; empty if there are too many."""
    found: list[Prefix] = []
    start, end = within or ALL, prefix_end(within)
    while len(found) < MAX_PREFIXES:
        sample = await _range(session, start, end, limit=SAMPLE)
        if not sample.kvs:
            return found
        first = sample.kvs[0].key
        part = _FIRST_PART.match(first, len(within))
        text = first[: part.end() if part else None]
        after = prefix_end(text) if text else end
        if text == first:  # a key without further parts
            after = first + b"\0"
        mine = [kv for kv in sample.kvs if after == ALL or kv.key < after]
        keys = (await _range(session, start, after, count_only=True)).count
        size = sum(len(kv.key) + len(kv.value) for kv in mine)
        found.append(Prefix(text, keys, size * keys // len(mine)))
        if after in (ALL, end):
            return found
        start = after
    return []


async def _range(
    session: Session, start: bytes, end: bytes, *, limit: int = 0, count_only: bool = False
) -> etcdserverpb.RangeResponse:
    request = etcdserverpb.RangeRequest(
        key=start, range_end=end, limit=limit, count_only=count_only, serializable=True
    )
    return await session.call("/etcdserverpb.KV/Range", request, etcdserverpb.RangeResponse)
