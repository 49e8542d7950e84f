"""cluster init, add: a secured cluster under systemd, from one folder for each machine."""

from collections.abc import Sequence
from pathlib import Path

from trioetcd.cli.errors import Misused
from trioetcd.cli.pflag import Flag
from trioetcd.cli.util.cluster import contents, directory, settings
from trioetcd.cli.util.cluster.machines import Machine, check_name, parse_machines
from trioetcd.cli.util.command import Command, Invocation
from trioetcd.cli.util.commands import install
from trioetcd.cli.util.interrupts import unwinding_on_signals


def init(invocation: Invocation) -> None:
    name, *words = invocation.arguments or [""]
    if "=" in name or not (machines := parse_machines(words)):
        raise Misused(
            "cluster init requires the cluster's name and its machines, as in `prod "
            "infra1=10.0.0.1 infra2=10.0.0.2 infra3=10.0.0.3`"
        )
    check_name(name, "the cluster")
    further = ""
    if file := invocation.parsed.text("settings"):
        further = directory.text_of(Path(file))
        settings.parse_settings(further, file)
    shared = settings.shared_settings(invocation.parsed.text("backup-to"), further)
    with unwinding_on_signals():
        directory.create(Path(name).absolute(), machines, shared)
    invocation.print(
        f"wrote {name}; its {contents.README} lists what to keep off the machines\n"
        f"{_next_steps(Path(name), machines)}"
    )


def add(invocation: Invocation) -> None:
    if not (machines := parse_machines(invocation.arguments)):
        raise Misused("cluster add requires a machine, as in `infra4=10.0.0.4`")
    with unwinding_on_signals():
        replaced, aside = directory.add(
            Path.cwd(), machines, replaces=invocation.parsed.is_on("replace")
        )
    for old in replaced:
        invocation.print(
            f"the new {old.name} will take the place of the member at {old.host}, whose files are "
            f"in {aside.relative_to(Path.cwd())}\n"
        )
    invocation.print(f"updated {contents.PROFILES} and {contents.TARGETS}\n")
    invocation.print(_next_steps(Path(), machines))


def _next_steps(home: Path, machines: Sequence[Machine]) -> str:
    return "".join(
        f"copy {home / contents.MACHINES / one.name} to {one.host}, and run there as root: "
        f"trioetcd util cluster install {one.name}\n"
        for one in machines
    )


COMMANDS = [
    Command(
        ("cluster", "init"),
        "Writes the settings, certificates and units of a secured cluster into a new directory",
        init,
        "<cluster> <name>=<address> ...",
        flags={
            "backup-to": Flag(
                "",
                "Back up continuously to a directory that all machines mount, or s3://BUCKET/PREFIX",
                may_be_empty=False,
            ),
            "settings": Flag(
                "", "File with further NAME=value settings for all members", may_be_empty=False
            ),
        },
    ),
    Command(
        ("cluster", "add"),
        "Writes the folder of a further or a replacing machine, in a cluster's directory",
        add,
        "<name>=<address> ...",
        flags={"replace": Flag(False, "The machine takes the place of the member of this name")},
    ),
    install.COMMAND,
]
