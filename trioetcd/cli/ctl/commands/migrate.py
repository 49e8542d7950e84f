"""migrate check: whether this cluster can be moved to trioetcd, and what has to be done first.

It changes nothing.  It reads the members' state, their HTTP pages, and the flags that it is given.
"""

from __future__ import annotations

import datetime
import shlex
from functools import partial

from trioetcd.actors.wal.disk import RealDisk, read_file
from trioetcd.cli.ctl.cluster_facts import ClusterFacts, gather_facts
from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.examination import examine
from trioetcd.cli.ctl.findings import Finding, Severity, answering_members, finding_json, name_of
from trioetcd.cli.ctl.member_pages import fetch_page
from trioetcd.cli.ctl.migration import has_v2_keys, hindrances, order
from trioetcd.cli.ctl.mixed_cluster import is_go
from trioetcd.cli.ctl.output.answer import Answer
from trioetcd.cli.errors import CommandFailed
from trioetcd.server.config.load import load
from trioetcd.server.config.server import ServerConfig
from trioetcd.server.config.sources import ConfigError, HelpAsked, UsageError, VersionAsked
from trioetcd.server.node.certificate_check import warn_of_certificates
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.tls.factory import TLSError

V2_KEYS = "/v2/keys/"  # of members that serve the v2 API
_NEXT = (
    "this cluster can be moved, one member after the other: {}\n"
    "    # stop etcd, then on its machine: trioetcd util migrate --in-place DATA_DIR\n"
    "    # start `trioetcd serve` with the flags of that member, and wait until it is healthy\n"
)


async def check(invocation: Invocation) -> None:
    """The exit status is 2 if the cluster cannot be moved, 1 if something is to be done before."""
    session = invocation.session
    facts = await gather_facts(session, hashes=True)
    ill, _ = await examine(invocation, facts)
    found = [one for one in ill if one.severity > Severity.ADVICE]
    found += hindrances(facts, await _v2_keys(invocation, facts))
    found += _flags(invocation.arguments)
    worst = max((finding.severity for finding in found), default=Severity.ADVICE)
    if not any(is_go(one) for one, _ in answering_members(facts)) and answering_members(facts):
        outcome = "all members run trioetcd already\n"
    elif worst is Severity.CRITICAL:
        outcome = "this cluster cannot be moved yet\n"
    else:
        outcome = _NEXT.format(", ".join(order(facts)))
    session.show(
        Answer(
            None,
            "".join(map(_in_words, found)) + outcome,
            has_fields=False,
            json=lambda: [finding_json(finding) for finding in found],
            is_message=False,
        )
    )
    if worst > Severity.ADVICE:
        raise CommandFailed("", int(worst))


async def _v2_keys(invocation: Invocation, facts: ClusterFacts) -> list[str]:
    found = []
    for one, _ in answering_members(facts):
        try:
            shown = await fetch_page(invocation.session, one.endpoint, V2_KEYS)
        except CommandFailed:
            continue  # the member answers gRPC, but does not have this page
        if shown.status == 200 and has_v2_keys(shown.body):
            found.append(name_of(one))
    return found


def _flags(words: list[str]) -> list[Finding]:
    """Findings about a member's flags, from the checks of `trioetcd serve`."""
    if not words:
        return []
    shown = shlex.join(words)
    try:
        config = load(words, {}, partial(read_file, RealDisk()))
    except (ConfigError, UsageError) as error:
        mend = ("# start trioetcd without it, or with another value: trioetcd serve --help",)
        return [Finding(Severity.CRITICAL, "trioetcd does not take these flags", str(error), mend)]
    except (HelpAsked, VersionAsked):
        return []
    remarks = [
        Finding(Severity.ADVICE, one.message, ", ".join(map(str, one.fields.values())) or shown)
        for one in config.remarks
    ]
    return [*_certificates(config), *remarks] or [
        Finding(Severity.ADVICE, "trioetcd takes these flags as they are", shown)
    ]


def _certificates(config: ServerConfig) -> list[Finding]:
    """Findings about a member's certificates, from the checks that it makes at its start."""
    heard = _Heard()
    try:
        warn_of_certificates(config, datetime.datetime.now(datetime.UTC), heard)
    except (TLSError, OSError) as error:
        return [Finding(Severity.CRITICAL, "a certificate cannot be read", str(error))]
    return heard.found


class _Heard(NullLog):
    """Turns warnings into findings."""

    def __init__(self) -> None:
        self.found: list[Finding] = []

    def warning(self, message: str, **fields: object) -> None:
        remedy = str(fields.pop("remedy", ""))
        evidence = ", ".join(map(str, fields.values()))
        mend = (f"# {remedy}",) if remedy else ()
        self.found.append(Finding(Severity.WARNING, message, evidence, mend))


def _in_words(finding: Finding) -> str:
    lines = [f"{finding.severity.name.lower()}: {finding.what} ({finding.evidence})"]
    return "".join(f"{line}\n" for line in (*lines, *(f"    {step}" for step in finding.mend)))


COMMANDS = [
    Command(("migrate",), "Migration related commands"),
    Command(
        ("migrate", "check"),
        "Says whether this cluster of etcd can be moved to trioetcd; changes nothing",
        check,
        "[-- <flags of a member>]",
    ),
]
