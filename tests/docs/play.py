"""Do what pages of the manual say, each from its first block to its last.

    unshare --net --map-root-user python -m tests.docs.play docs/tutorial.md

Each page has a fresh directory, with the clone's scripts and examples in it.  Pages that are joined
with `+` share one, as they do for a reader who follows one after the other.  `unshare` gives them a
network of their own, in which all default ports are free.  Ends with a traceback, whose last line
names the page's, at the first block that does otherwise than the page says.
"""

import ast
import contextlib
import fcntl
import inspect
import io
import os
import socket
import struct
import sys
import tempfile
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import trio
import trio.testing

import trioetcd
from tests.docs.blocks import Block, agrees, chapters
from tests.docs.terminal import Terminal, open_terminal

ROOT = Path(__file__).resolve().parents[2]
URL = "http://127.0.0.1:2379"
IDLE_SECONDS = 0.05  # in which nothing happens: a block that waits has done all that it will do
FRAGMENT_SECONDS = 60.0
CLONE = (".venv", "examples", "scripts", "pyproject.toml", "trioetcd")  # what commands may name


class Page:
    """One reader, with their terminals, in the current directory."""

    def __init__(self, stack: AsyncExitStack, first: Terminal) -> None:
        self._stack = stack
        self._first = first
        self._others: dict[str, Terminal] = {}
        self._names: dict[str, object] = {}

    def begin(self, **names: object) -> None:
        """A new chapter, whose Python knows these names."""
        self._names = {"trio": trio, "trioetcd": trioetcd, **names}

    async def do(self, block: Block) -> None:
        """Raises AssertionError: it prints something else, or fails."""
        if block.file is not None:
            await trio.Path(block.file).write_text(block.code)
        elif block.elsewhere is not None:
            pass
        elif block.terminal is not None:
            await self._paste_into(block.terminal, block)
        elif block.language == "sh":
            self._compare(block, await self._first.paste(block.code, fails=block.role == "fails"))
        elif block.language == "python" and block.role == "program":
            done = await trio.run_process(
                [sys.executable, "-"],
                stdin=block.code.encode(),
                capture_stdout=True,
            )
            self._compare(block, done.stdout.decode())
        elif block.language == "python":
            self._compare(block, await self._run(block))

    async def _paste_into(self, name: str, block: Block) -> None:
        if name in self._others:
            await self._others.pop(name).stop()
        terminal = await self._stack.enter_async_context(open_terminal(Path.cwd()))
        self._others[name] = terminal
        await terminal.begin(block.code)
        await terminal.until(lambda text: agrees(block.awaited, text, so_far=True))

    def _compare(self, block: Block, printed: str) -> None:
        if block.output is not None:
            assert agrees(block.output, printed), f"prints this:\n{printed}"

    async def _run(self, block: Block) -> str:
        """As if it stood in an async function; what it prints."""
        flags = ast.PyCF_ALLOW_TOP_LEVEL_AWAIT
        code = compile(block.code, "block", "exec", flags=flags, dont_inherit=True)
        with contextlib.redirect_stdout(io.StringIO()) as printed:
            outcome = eval(code, self._names)
            if inspect.iscoroutine(outcome):
                with trio.fail_after(FRAGMENT_SECONDS):
                    async with trio.open_nursery() as nursery:
                        if block.role == "waits":
                            nursery.start_soon(stop_when_idle, nursery.cancel_scope)
                        await outcome
                        nursery.cancel_scope.cancel()
        return printed.getvalue()


async def stop_when_idle(scope: trio.CancelScope) -> None:
    await trio.testing.wait_all_tasks_blocked(IDLE_SECONDS)
    scope.cancel()


@asynccontextmanager
async def server(blocks: list[Block], *, has_own: bool) -> AsyncIterator[dict[str, object]]:
    """One at the default address, for blocks that ask it; what their Python has at hand."""
    if has_own or not any(block.asks for block in blocks):
        yield {}
        return
    async with trioetcd.open_node(listen=[URL]) as node, node.client() as client:
        yield {"node": node, "client": client}


async def play(path: Path) -> None:
    """Raises what goes wrong, with a note that names the line."""
    told = chapters(path)
    has_own = any(block.terminal for blocks in told for block in blocks)
    async with AsyncExitStack() as stack:
        page = Page(stack, await stack.enter_async_context(open_terminal(Path.cwd())))
        for blocks in told:
            async with server(blocks, has_own=has_own) as names:
                page.begin(**names)
                for block in blocks:
                    try:
                        await page.do(block)
                    except Exception as error:
                        error.add_note(f"{path}, line {block.line}")
                        raise


# -- The place


def bring_up_loopback() -> None:
    """A new network has 127.0.0.1, but switched off."""
    request = struct.pack("16sh14x", b"lo", 1)  # struct ifreq: IFF_UP; see netdevice(7)
    with socket.socket() as any_socket:
        fcntl.ioctl(any_socket, 0x8914, request)  # SIOCSIFFLAGS


def enter_folder(folder: str) -> None:
    """A directory like a clone, which holds nothing that was made there."""
    for name in CLONE:
        Path(folder, name).symlink_to(ROOT / name)
    os.chdir(folder)
    programs = str(Path(sys.executable).parent)
    os.environ["PATH"] = os.pathsep.join([programs, os.environ["PATH"]])
    os.environ["BROWSER"] = "true"  # so that `ctl ui` opens no window


if __name__ == "__main__":
    bring_up_loopback()
    for pages in [[Path(name).resolve() for name in names.split("+")] for names in sys.argv[1:]]:
        with tempfile.TemporaryDirectory(prefix="manual-") as folder:
            enter_folder(folder)
            for page in pages:
                trio.run(play, page)
        os.chdir(ROOT)
