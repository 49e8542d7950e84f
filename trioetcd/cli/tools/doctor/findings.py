"""Finding, and helpers for the text of findings."""

import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum

from trioetcd.cli.formatting import one_line
from trioetcd.cli.tools.monitor.cluster_facts import ClusterFacts, MemberFacts
from trioetcd.wire.pb import etcdserverpb


class Severity(IntEnum):
    """The severity of a finding, which is also the exit status of `doctor`."""

    ADVICE = 0
    WARNING = 1
    CRITICAL = 2


@dataclass(frozen=True)
class Finding:
    """A fault of the cluster, its evidence, and the commands that repair it.

    Users paste `fix` into a shell: its lines are commands that can be run as they are, or comments
    that begin with `#`.  A command that loses data is always a comment.
    """

    severity: Severity
    what: str
    evidence: str
    fix: tuple[str, ...] = ()
    member: str = ""  # that it is about, if any
    around: tuple[str, str] = ("", "")  # the words of `what` before and after that name

    @classmethod
    def about(
        cls, severity: Severity, what: tuple[str, str, str], evidence: str, fix: tuple[str, ...]
    ) -> Finding:
        """A finding of one member; `what` is in three parts, with the name in the middle."""
        before, member, after = what
        return cls(severity, "".join(what), evidence, fix, member, (before, after))

    def in_words(self, severity: str) -> str:
        """The finding as lines for a terminal; `severity` is the word that they begin with."""
        lines = (f"{self.what} ({self.evidence})", *(f"    {step}" for step in self.fix))
        return f"{severity}: " + "".join(f"{one_line(line)}\n" for line in lines)


_PLURALS = {" is a learner": " are learners", " is ": " are ", " has ": " have ", " does ": " do "}
_PLURALS |= {" knows ": " know ", " was ": " were "}
_SUBJECTS = {"": "", "the replica ": "the replicas "}  # the words before a name that is the subject


def grouped(findings: Sequence[Finding]) -> list[Finding]:
    """Merge findings that say the same of several members, in the place of the first."""
    groups: dict[object, list[Finding]] = {}
    for place, finding in enumerate(findings):
        key = (finding.severity, finding.around) if finding.member else place
        groups.setdefault(key, []).append(finding)
    return [_merged(group) if len(group) > 1 else group[0] for group in groups.values()]


def _merged(group: list[Finding]) -> Finding:
    """List the names, and put the verb into the plural if they are the subject of the sentence."""
    group = sorted(group, key=lambda finding: finding.member)
    first = group[0]
    before, after = first.around
    verb = next((one for one in _PLURALS if before in _SUBJECTS and after.startswith(one)), "")
    names = ", ".join(dict.fromkeys(finding.member for finding in group))
    what = _SUBJECTS.get(before, before) + names + _PLURALS.get(verb, "") + after.removeprefix(verb)
    evidence = "; ".join(f"{finding.member}: {finding.evidence}" for finding in group)
    if all(finding.evidence == first.evidence for finding in group):
        evidence = first.evidence
    # Each different fix appears once, and is reworded if it applies to several members.
    sharing = Counter(fix for fix, _ in dict.fromkeys((one.fix, one.member) for one in group))
    fixes = (_for_each(fix) if count > 1 else fix for fix, count in sharing.items())
    return Finding(first.severity, what, evidence, tuple(step for fix in fixes for step in fix))


def _for_each(fix: tuple[str, ...]) -> tuple[str, ...]:
    """Steps that speak of one member as "it", for several members."""
    mark, _, words = fix[0].partition(" ") if fix else ("", "", "")
    if mark != "#" or not re.search(r"\bits?\b", words):
        return fix
    if words.startswith("it "):
        words = words.replace("it", "each of them", 1)
    else:
        words = f"for each of them: {words}"
    return f"# {words}", *fix[1:]


def answering_members(facts: ClusterFacts) -> list[tuple[MemberFacts, etcdserverpb.StatusResponse]]:
    """Members that answer, with their status."""
    return [(one, one.status) for one in facts.members if one.status is not None]


def name_of(one: MemberFacts) -> str:
    return one_line(one.name or one.endpoint)


def format_mib(size: float) -> str:
    """A size in MiB; small ones with one decimal."""
    found = size / (1 << 20)
    return f"{found:.1f} MiB" if 0.1 <= found < 10 else f"{found:.0f} MiB"


def finding_json(finding: Finding) -> dict[str, object]:
    return {
        "severity": finding.severity.name.lower(),
        "what": finding.what,
        "evidence": finding.evidence,
        "mend": list(finding.fix),
    }


def restart_to_clear(one: MemberFacts) -> str:
    return (
        f"# afterwards, if `trioetcd ctl doctor --can-stop {one.member_id:x}` says yes, restart it "
        "to clear this warning"
    )
