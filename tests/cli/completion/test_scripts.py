"""The completion scripts: bash runs its one; the others hold the same words."""

import subprocess

import pytest

from tests.cli.ctl.terminal import Terminal
from trioetcd.cli.completion.scripts import SHELLS, script
from trioetcd.cli.ctl.command import all_commands
from trioetcd.cli.ctl.flags import GLOBAL
from trioetcd.wire.net.memory_network import MemoryNetwork

SECONDS = 20.0
TRY = """
try() {
    COMP_LINE=$1 COMP_POINT=${#1}
    __trioetcd
    echo "${COMPREPLY[*]}"
}
"""
TYPED = {
    "trioetcd c": "ctl",
    "trioetcd ctl mem": "member",
    "trioetcd ctl member ": "add list promote remove update",
    "trioetcd ctl --endpoints 127.0.0.1:1,b:2 member a": "add",
    "trioetcd ctl --endpoints=127.0.0.1:1 -w json member pro": "promote",
    "trioetcd ctl get --pr": "--prefix --print-value-only --profile",
    "trioetcd ctl get -w ": "fields json protobuf simple table",
    "trioetcd ctl get --write-out ": "fields json protobuf simple table",
    "trioetcd ctl get --write-out=j": "json",
    "trioetcd ctl endpoint health --clu": "--cluster",
    "trioetcd ctl check perf --load ": "small medium large xLarge",
    "trioetcd ctl completion z": "zsh",
    "trioetcd ctl help user g": "get grant-role",
    "trioetcd ctl get member ": "",  # a key
    "trioetcd ctl get member --lim": "--limit",
    "trioetcd ctl lock n -- --p": "",  # another program's flag
    "trioetcd ctl get --prefix a --lim": "--limit",
    "trioetcd serve --na": "--name",
    "trioetcd serve --data-dir ": "",  # left to the shell
    "trioetcd util certs n": "node",
    "trioetcd util completion f": "fish",
    "trioetcd util snapshot restore --wal": "--wal-dir",
    "trioetcd util verify ": "",  # a directory
}


@pytest.mark.slow
def test_bash_completes():
    lines = [script("bash"), TRY, *(f"try '{line}'" for line in TYPED)]
    done = subprocess.run(
        ["bash", "--norc"],
        input="\n".join(lines),
        capture_output=True,
        text=True,
        timeout=SECONDS,
    )
    assert done.stderr == ""
    assert dict(zip(TYPED, done.stdout.split("\n"), strict=False)) == TYPED


@pytest.mark.slow
def test_bash_registers_the_completion():
    done = subprocess.run(
        ["bash", "--norc"],
        input=script("bash") + "\ncomplete -p trioetcd\n",
        capture_output=True,
        text=True,
        timeout=SECONDS,
    )
    assert done.stdout == "complete -o default -F __trioetcd trioetcd\n"


@pytest.mark.parametrize("shell", SHELLS)
def test_every_command_and_flag_is_in_each_script(shell: str):
    text = script(shell)
    for command in all_commands():
        for word in (*command.path, *command.flags, *command.inherited, *GLOBAL):
            assert word in text, (command.name, word)


@pytest.mark.parametrize("shell", SHELLS)
async def test_the_command_prints_the_script(shell: str):
    done = await Terminal(MemoryNetwork()).run("completion", shell)
    assert done == (0, script(shell), "")


@pytest.mark.parametrize(
    ("words", "why"),
    [
        ((), "accepts 1 arg(s), received 0"),
        (("bash", "zsh"), "accepts 1 arg(s), received 2"),
        (("csh",), 'invalid argument "csh" for "trioetcd ctl completion"'),
    ],
)
async def test_no_other_shell_is_known(words: tuple[str, ...], why: str):
    done = await Terminal(MemoryNetwork()).run("completion", *words)
    assert done == (1, "", f"Error: {why}\n")
