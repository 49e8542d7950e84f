"""A user who runs `doctor`, and then the commands that it prints."""

import json
import re
import shlex
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from tests.cli.ctl.terminal import Terminal, say
from tests.polling import until
from trioetcd.cli.util.main import util
from trioetcd.wire.net.network import Network

# Most tests have no authentication, and many restart members.  These count only if expected.
INCIDENTAL = ("has full access", "seen the leader change often")


class Reader:
    """Runs `ctl` with `flags`."""

    look_seconds = 4.0  # between two runs of `doctor`
    patience_seconds = 120.0

    def __init__(self, network: Network | None, *flags: str) -> None:
        self.terminal = Terminal(network)
        self.flags = flags
        self.ignored = set(INCIDENTAL)
        self.advice = ""  # of the findings that were expected last

    async def ctl(self, line: str) -> str:
        return await say(self.terminal, *self.flags, *shlex.split(line))

    async def expect(self, *findings: str, advice: Sequence[str] = ()) -> None:
        """Wait until `doctor` has these findings and no others, and require this advice.

        Both are parts of lines.  Give them as literals, because `test_coverage.py` reads them.
        """
        self.ignored -= set(findings)
        found: list[dict] = []

        async def is_reported() -> bool:
            printed = await self.terminal.run(*self.flags, "doctor", "-w=json")
            found[:] = (one for one in json.loads(printed.out) if not _has_any(one, self.ignored))
            self.advice = "\n".join(line for one in found for line in one["mend"])
            return (
                len(found) == len(findings)
                and all(any(words in one["what"] for one in found) for words in findings)
                and all(words in self.advice for words in advice)
            )

        await until(
            is_reported,
            self.patience_seconds,
            lambda: f"expected {findings}, but found {found}",
            interval=self.look_seconds,
        )

    async def expect_no_finding(self) -> None:
        await self.expect()

    async def run_advised(self, command: str, *more: str, **placeholders: str) -> str:
        """Run a command of `ctl` as the advice has it, and return its output."""
        return await say(self.terminal, *self._advised("ctl", command, placeholders), *more)

    def run_advised_util(self, command: str, **placeholders: str) -> int:
        """Run a command of `util` as the advice has it, and return its exit status."""
        return run_util(*self._advised("util", command, placeholders))

    def _advised(self, program: str, command: str, placeholders: dict[str, str]) -> list[str]:
        found = re.search(rf"trioetcd {program} ((--\S+ )*{command}[^;)\n]*)", self.advice)
        assert found, self.advice
        words = shlex.split(found[1])
        for name, value in placeholders.items():
            words = [word.replace(name, value) for word in words]
        return words


def _has_any(finding: dict, texts: set[str]) -> bool:
    return any(text in finding["what"] for text in texts)


def run_util(*words: str) -> int:
    """The command gets a thread, because it may start Trio.  Simulated time stands still."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(util, words).result()
