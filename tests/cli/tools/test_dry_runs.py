"""A dry run changes nothing, and reports what the real run then does."""

import json
from collections import Counter
from pathlib import Path

import pytest

from tests.cli.ctl.terminal import Printed, Terminal
from tests.cli.ctl.users import ROOT, enable_users
from tests.client.conftest import SERVERS, open_server
from trioetcd import Client, open_client
from trioetcd.cli.ctl.command import CATALOG as CTL
from trioetcd.cli.tools.export.export_format import FileHeader, Item, tail
from trioetcd.cli.util.command import CATALOG as UTIL
from trioetcd.client import put

READER, PARTIAL = "--user=reader:secret", "--user=partial:secret"
# For each command with --dry-run, the arguments with which it is compared.  See `prepare`.
ARGUMENTS = {
    "import": [
        f"FULL {ROOT}",
        f"FULL {READER}",
        f"FULL --prune {READER}",
        f"FULL --force {ROOT}",
        f"FULL --prune {ROOT}",
        f"FULL --prune --force {ROOT}",
        f"SAME --prune {ROOT}",
        f"SAME --prune {READER}",
        f"FULL --force {PARTIAL}",
        f"CHANGES {ROOT}",
        f"CHANGES --force {ROOT}",
        f"CHANGES --prune {ROOT}",
    ],
    "apply": [
        f"DESIRED --yes {ROOT}",
        f"DESIRED --yes --prune {ROOT}",
        f"DESIRED --yes --prune {READER}",
        f"DESIRED --yes --prune --prune-lookalikes --show-values {ROOT}",
        f"DESIRED --yes {PARTIAL}",
        f"DESIRED --yes --check {READER}",
    ],
    "undo": [
        f"PREFIX --to REVISION --yes {ROOT}",
        f"PREFIX --to REVISION --yes --leased {ROOT}",
        f"PREFIXa --to REVISION --yes --exact {ROOT}",
        f"PREFIX --to REVISION --yes {READER}",
        f"PREFIX --to REVISION --yes {PARTIAL}",
    ],
}


def test_every_command_with_a_dry_run_is_compared_with_all_its_switches():
    commands = [one for one in CTL.all_commands() + UTIL.all_commands() if "dry-run" in one.flags]
    # This one needs a machine, so tests/cli/util/test_cluster_install_again.py compares it.
    commands.remove(next(one for one in commands if one.path == ("cluster", "install")))
    assert {" ".join(one.path) for one in commands} == ARGUMENTS.keys()
    for command in commands:
        switches = {f"--{name}" for name, flag in command.flags.items() if flag.default is False}
        assert switches - {*" ".join(ARGUMENTS[" ".join(command.path)]).split()} == {"--dry-run"}


async def prepare(client: Client, prefix: str, folder: Path) -> dict[str, str]:
    """Write keys and files, and return what the capitals in the arguments stand for."""
    lease, _ = await client.grant_lease(600)
    revision = (await client.txn(then=[put(prefix + name, "old") for name in "abc"])).revision
    await client.txn(then=[put(f"{prefix}{name}", "new") for name in ("a", *range(50))])
    await client.put(f"{prefix}leased", "new", lease_id=lease)
    await client.delete(f"{prefix}c")
    await client.auth.grant("partial", key=f"{prefix}a", access="readwrite")
    words = {"PREFIX": prefix, "REVISION": str(revision)}
    for name, since, values in (
        ("FULL", 0, {"a": b"file", "b": b"old", "d": b"file", "0": None}),
        ("SAME", 0, {"b": b"old"}),
        ("CHANGES", 5, {"a": None, "d": b"file", "e": None}),
    ):
        items = [Item((prefix + key).encode(), value, 9).line() for key, value in values.items()]
        header = FileHeader(prefix.encode(), 9, since).line()
        (folder / name).write_text("".join([header, *items, tail(len(items))]))
        words[name] = str(folder / name)
    words["DESIRED"] = str(folder / "desired")
    (folder / "desired").write_text(f"prefix: {prefix}\nkeys: {{a: file, b: old, d: file}}")
    return words


def outcome(done: Printed) -> object:
    """What a command says that it does, apart from the tense."""
    if "would be refused: " in done.err:
        return "Error: " + done.err.partition("would be refused: ")[2]
    if not done.out:
        return done.err
    return done.status, {
        name: json.dumps(value).replace('"planned"', '"done"')
        for name, value in json.loads(done.out).items()
        if name not in ("planned", "done")  # numbers that the list of keys repeats
    }


def reported_changes(done: Printed) -> Counter[str]:
    found = json.loads(done.out)
    if isinstance(keys := found.get("keys"), list):
        return Counter(one["action"] for one in keys if one["result"] == "done")
    names = {"create": "new", "update": "changed", "delete": "deleted"}
    return Counter({action: found.get(name, 0) for action, name in names.items()})


@pytest.mark.slow
@pytest.mark.parametrize("kind", SERVERS)
@pytest.mark.parametrize("command", ARGUMENTS)
async def test_a_dry_run_reports_what_the_real_run_does(command, kind, tmp_path):
    async with open_server(kind, tmp_path) as url:
        async with open_client(url) as client:
            await enable_users(client, {"reader": [], "partial": []})
        async with open_client(url, user="root", password="secret") as client:
            for role in ("reader", "partial"):
                await client.auth.grant(role, prefix="case", access="read")
            for number, line in enumerate(ARGUMENTS[command]):
                prefix = f"case{number}/"
                for word, meaning in (await prepare(client, prefix, tmp_path)).items():
                    line = line.replace(word, meaning)
                words = [*command.split(), *line.split(), "--endpoints", url, "-w", "json"]
                before = await client.get_prefix(prefix)
                dry = await Terminal(None).run(*words, "--dry-run")
                assert (await client.get_prefix(prefix)).revision == before.revision
                real = await Terminal(None).run(*words)
                assert outcome(dry) == outcome(real), line
                assert "were not" not in dry.err.replace("were not imported", ""), line
                if "would be refused" in dry.err:
                    assert (dry.status, json.loads(dry.out)["refused"]) == (0, True)
                if not real.out:  # it has failed, possibly after some writes
                    continue
                old = {kv.key: kv.mod_revision for kv in before}
                new = {kv.key: kv.mod_revision for kv in await client.get_prefix(prefix)}
                assert reported_changes(real) == Counter(
                    create=len(new.keys() - old.keys()),
                    update=sum(old[key] != new[key] for key in old.keys() & new.keys()),
                    delete=len(old.keys() - new.keys()),
                ), line
