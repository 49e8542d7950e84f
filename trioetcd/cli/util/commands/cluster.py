"""cluster init, add, update, remove: the directory with a folder for each machine of a cluster."""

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
        before, aside = directory.add(
            Path.cwd(), machines, replaces=invocation.parsed.is_on("replace")
        )
    replaced = [old for old in before.machines if old.name in {one.name for one in machines}]
    for old in replaced:
        invocation.print(
            f"the new {old.name} will take the place of the member at {old.host}, whose files are "
            f"in {aside.relative_to(Path.cwd())}\n"
        )
    invocation.print(f"updated {contents.PROFILES} and {contents.TARGETS}\n")
    if len(replaced) == len(before.machines):
        invocation.print(_steps_for_all(machines, before.shared_settings))
    else:
        invocation.print(_next_steps(Path(), machines))


def update(invocation: Invocation) -> None:
    invocation.no_arguments(
        "cluster update takes no arguments: it writes the folders of all machines"
    )
    with unwinding_on_signals():
        done = directory.update(Path.cwd())
    lines = [*(done.changes or ["unchanged"]), *(f"note: {text}" for text in done.notes)]
    if done.changes:
        lines.append(
            "copy each folder to its machine, and run there as root, one machine at a time: "
            "trioetcd util cluster install --restart NAME"
        )
    invocation.print("".join(f"{line}\n" for line in lines))


def remove(invocation: Invocation) -> None:
    name = invocation.only_argument("cluster remove requires the name of one machine")
    with unwinding_on_signals():
        machine, aside = directory.remove(Path.cwd(), name)
    invocation.print(f"""\
set the files of {name} aside in {aside.relative_to(Path.cwd())}
updated {contents.PROFILES} and {contents.TARGETS}
these steps remain:
1. unless you have done so, take the member out of the running cluster:
     trioetcd ctl member remove {name}
2. once the member has exited, clear {machine.host}, as root:
     systemctl disable --now trioetcd trioetcd-backup.timer
     rm -rf {settings.DATA} {settings.CONFIGURATION} /etc/systemd/system/trioetcd*
3. take {machine.host} out of your applications' endpoints and your copies of the two lists
4. the machine's certificates and the root password still work; if someone else may have them, see
     trioetcd manual security 'Change the root password'
     trioetcd manual security 'Replace the CA'
""")


def _next_steps(home: Path, machines: Sequence[Machine], command: str = "install") -> str:
    return "".join(
        f"copy {home / contents.MACHINES / one.name} to {one.host}, and run there as root: "
        f"trioetcd util cluster {command} {one.name}\n"
        for one in machines
    )


def _steps_for_all(machines: Sequence[Machine], shared: str) -> str:
    """Whoever replaces all machines at once has usually lost the cluster."""
    if not settings.parse_settings(shared, contents.SHARED_SETTINGS).get(settings.BACKUP_TO):
        return (
            f"{_next_steps(Path(), machines)}if the cluster still runs, replace one machine at a "
            "time; if it is lost, add --no-start, and see `trioetcd manual backup 'Restore a "
            "snapshot'`\n"
        )
    return (
        "to rebuild a lost cluster from its backup, stop the old machines for good, and then:\n"
        f"{_next_steps(Path(), machines[:1], 'install --restore')}"
        f"{_next_steps(Path(), machines[1:])}"
        "if the cluster still runs, leave out --restore, and replace one machine at a time\n"
    )


COMMANDS = [
    Command(
        ("cluster", "init"),
        "Writes the settings, certificates and units of a secured cluster into a setup directory",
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
        "Writes the folder of a further or a replacing machine, in a setup directory",
        add,
        "<name>=<address> ...",
        flags={"replace": Flag(False, "The machine takes the place of the member of this name")},
    ),
    Command(
        ("cluster", "update"),
        "Writes all folders again from the shared settings, and renews certificates that are due",
        update,
        "",
    ),
    Command(
        ("cluster", "remove"),
        "Takes a machine out of a setup directory, and names the remaining steps",
        remove,
        "<name>",
    ),
    install.COMMAND,
]
