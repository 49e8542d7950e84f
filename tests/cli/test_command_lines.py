"""Flags may precede a command's words, and no mistyped command line exits with 0."""

import pytest

from tests.cli.ctl.terminal import URL, Terminal, open_terminal
from trioetcd.cli.ctl.command import CATALOG as CTL
from trioetcd.cli.ctl.flags import GLOBAL
from trioetcd.cli.main import main
from trioetcd.cli.pflag import parse_flags
from trioetcd.cli.util.command import CATALOG as UTIL
from trioetcd.wire.net.memory_network import MemoryNetwork


@pytest.mark.slow
@pytest.mark.parametrize("catalog", [CTL, UTIL], ids=["ctl", "util"])
def test_every_flag_of_every_command_may_precede_each_of_its_words(catalog):
    for command in catalog.all_commands():
        flags = {**GLOBAL, **command.inherited, **command.flags}
        for name, flag in flags.items():
            value = {"": [], "duration": ["1s"]}.get(flag.type, ["1"])
            for place in range(len(command.path)):
                line = [*command.path[:place], f"--{name}", *value, *command.path[place:], "s"]
                found = catalog.resolve(line, GLOBAL)
                assert found.command is command, line
                parsed = parse_flags(flags, found.arguments)
                assert (parsed.given, parsed.arguments) == ({name}, ["s"]), line


@pytest.mark.slow
async def test_kubesprays_health_check_reports_the_state_of_the_cluster(autojump_clock):
    async with open_terminal(client_urls=(URL,)) as terminal:
        done = await terminal.run("endpoint", "--cluster", "health")
        assert (done.status, done.out.split(":")[-2].strip()) == (
            0,
            "successfully committed proposal",
        )
    assert (await terminal.run("endpoint", "--cluster", "health")).status == 1


MISTYPED = (
    *("ctl endpoint helth", "ctl endpoint", "ctl endpoint --cluster", "ctl --endpoints a:1"),
    *("ctl member --learner", "ctl user g", "ctl help nosuch", "ctl help member nosuch"),
    *("ctl -- get a", "ctl member -- list", "ctl member nosuch --help", "ctl --endpoints get a"),
    *("util snapshot", "util snapshot save x", "util --nosuch", "util -w json", "util help nosuch"),
    *("util certs --dir x", "version nosuch", "help nosuch", "gateway", "gateway stop"),
    *("gateway start now", "gateway start --endpoints nohost", "gateway start --listen-addr 80"),
)


@pytest.mark.parametrize("line", MISTYPED)
def test_a_mistyped_command_line_is_an_error(line: str, capsys):
    assert main(line.split()) == 1
    out, err = capsys.readouterr()
    assert (out, err[:7]) == ("", "Error: ")


@pytest.mark.parametrize(
    "line",
    ["ctl", "ctl -h", "ctl help", "ctl member -h", "ctl help member add", "ctl -h get", "util"],
)
def test_a_request_for_help_is_no_error(line: str, capsys):
    assert main(line.split()) == 0
    assert "USAGE:" in capsys.readouterr().out.upper()


async def test_commands_without_arguments_reject_any():
    plain = [one for one in CTL.all_commands() if one.usage in ("", "[options]")]
    assert len(plain) > 20
    for command in plain:
        done = await Terminal(MemoryNetwork()).run(*command.path, "surplus")
        assert done.status == 128, command.name


async def test_an_unknown_subcommand_gets_a_suggestion():
    done = await Terminal(MemoryNetwork()).run("endpoint", "helth")
    assert 'unknown command "helth" for "trioetcd ctl endpoint"' in done.err
    assert "\thealth\n" in done.err
