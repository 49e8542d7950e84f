"""Terminals that blocks of commands are pasted into."""

import os
import signal
import subprocess
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import trio

SECONDS = 120.0  # for one block
STOP_SECONDS = 20.0  # after Ctrl-C
END = "-- end of block --"


class Terminal:
    """Bash, and what it has printed since the last block."""

    def __init__(self, process: trio.Process) -> None:
        self._process = process
        self.printed = ""

    async def paste(self, code: str, *, fails: bool = False) -> str:
        """Run the block to its end; what it prints.

        Raises:
            AssertionError: a command failed; or, with `fails`, the last one did not.
        """
        before, after = ("set +e", "set -e") if fails else ("set -e", "set +e")
        await self.begin(f"{before}\n{code}\ncode=$?\n{after}\necho '{END}'$code\n")
        printed = await self.until(lambda text: END in text and text.endswith("\n"))
        output, _, code = printed.rpartition(END)
        self.printed = ""
        assert bool(int(code)) is fails, f"ends with {code.strip()}:\n{output}"
        return output

    async def begin(self, code: str) -> None:
        """Start the block.  No command in it can read what is pasted later."""
        assert self._process.stdin is not None
        self.printed = ""
        await self._process.stdin.send_all(f"{{\n{code}}} </dev/null\n".encode())

    async def until(self, is_enough: Callable[[str], bool]) -> str:
        """All that was printed since `begin`, once it is enough.

        Raises:
            AssertionError: it has ended, or takes too long.
        """
        assert self._process.stdout is not None
        with trio.move_on_after(SECONDS):
            while not is_enough(self.printed):
                chunk = await self._process.stdout.receive_some()
                assert chunk, f"a command failed:\n{self.printed}"
                self.printed += chunk.decode()
            return self.printed
        raise AssertionError(f"waits for more than this:\n{self.printed}")

    async def stop(self) -> None:
        """Press Ctrl-C and close the terminal."""
        assert self._process.stdin is not None
        with trio.CancelScope(shield=True):
            await self._process.stdin.aclose()
            self._signal(signal.SIGINT)
            with trio.move_on_after(STOP_SECONDS):
                await self._process.wait()
            self._signal(signal.SIGKILL)
            await self._process.wait()

    def _signal(self, number: signal.Signals) -> None:
        """To all that runs in it."""
        with suppress(ProcessLookupError):
            os.killpg(self._process.pid, number)


@asynccontextmanager
async def open_terminal(folder: Path) -> AsyncIterator[Terminal]:
    """In this folder, with a process group of its own."""
    process = await trio.lowlevel.open_process(
        ["bash", "--norc", "--noprofile"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        cwd=folder,
        start_new_session=True,
    )
    terminal = Terminal(process)
    try:
        yield terminal
    finally:
        await terminal.stop()
