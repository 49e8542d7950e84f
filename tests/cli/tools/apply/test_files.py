"""Several files and directories as one plan."""

import os
import re
from io import BytesIO
from pathlib import Path

import pytest

from tests.cli.ctl.terminal import open_terminal
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.tools.apply.desired import File, read_desired
from trioetcd.cli.tools.apply.files import read_files


@pytest.fixture(autouse=True)
def _in_a_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(files: dict[str, str]) -> None:
    """A text that begins with an arrow makes a symbolic link."""
    for name, text in files.items():
        (path := Path(name)).parent.mkdir(parents=True, exist_ok=True)
        if text.startswith("-> "):
            if os.name == "nt":
                pytest.skip("needs symbolic links")
            path.symlink_to(text.removeprefix("-> "))
        else:
            path.write_text(text)


def found(*arguments: str) -> list[str]:
    return [one.name.replace(os.sep, "/") for one in read_files(arguments, BytesIO())]


def united(*texts: str, **options):
    files = [File(f"{name}.yaml", text.encode()) for name, text in zip("abc", texts, strict=False)]
    return read_desired(files, **options)


def test_a_checkout_stands_for_its_visible_yaml_and_json_files():
    wanted = ["d/B.YML", "d/a.yaml", "d/c.Json", "d/team/deep/a.yaml", "d/x.yaml/a.yml"]
    others = [
        "README.md",
        "a.yaml~",
        "a.yaml.orig",
        "#a.yaml#",
        "._a.yaml",
        ".github/ci.yml",
        "yaml",
    ]
    write(dict.fromkeys([*wanted, *(f"d/{name}" for name in others)], ""))
    assert found("d") == found("d/") == wanted
    assert found("d/.github", "d/README.md") == ["d/.github/ci.yml", "d/README.md"]


def test_the_files_of_a_config_map_are_read_once():
    write({"d/..2030_01/a.yaml": "", "d/..2030_01/sub/b.yaml": "", "d/..2029_12/old.yaml": ""})
    write({"d/..data": "-> ..2030_01", "d/a.yaml": "-> ..data/a.yaml", "d/sub": "-> ..data/sub"})
    assert found("d") == ["d/a.yaml", "d/sub/b.yaml"]


def test_a_file_with_several_names_is_read_once_and_a_cycle_ends():
    write({"d/a.yaml": "", "d/b.yaml": "-> a.yaml", "d/sub/up": "-> ..", "d/sub/self": "-> ."})
    write({"d/.#a.yaml": "-> an editor's lock"})
    assert found("d", "-", "./d/a.yaml", "d", "-") == ["d/a.yaml", "standard input"]


@pytest.mark.parametrize(
    ("files", "words"),
    [
        ({"d/.gitkeep": "", "d/sub/README.md": ""}, "the directory d has no file"),
        ({"d/a.yaml": "", "d/b.yaml": "-> gone"}, "cannot read d/b.yaml: No such file"),
        ({"d/a.yaml": "", "d/team": "-> gone"}, "cannot read d/team: No such file"),
        ({"d/a.yaml": "-> a.yaml"}, "cannot read d/a.yaml: Too many levels"),
        (
            {"d/a.yaml": "", "d/b.yaml": " " * (1 << 20) + "x"},
            f"cannot read d{re.escape(os.sep)}b.yaml: larger",
        ),
        ({"d/a.yaml": f"-> {os.devnull}"}, "cannot read d/a.yaml: not a regular file"),
        ({}, "cannot read d: No such file"),
    ],
)
def test_nothing_that_may_hold_keys_is_skipped(files, words):
    write({"good.yaml": "", **files})
    with pytest.raises(CommandFailed, match=words) as caught:
        found("good.yaml", "d")
    assert caught.value.status == 3


@pytest.mark.parametrize(
    ("first", "second", "what"),
    [
        ("prefix: p/\nkeys: {db/a: 1}", "prefix: p/db\nkeys: {a: 1}", 'key "p/db/a"'),
        ("roles:\n  r: []", '{"roles":\n{"r": []}}', 'role "r"'),
        ("quotas:\n  p/: {}", "quotas:\n  p/: {keys: 1}", 'quota "p/"'),
    ],
)
def test_a_second_definition_names_both_files_and_lines(first, second, what):
    with pytest.raises(CommandFailed) as caught:
        united(first, "roles: {p/: []}", f"\n\n{second}")
    assert caught.value.text == f"c.yaml, line 4: the {what} is already set in a.yaml, line 2"


@pytest.mark.parametrize("rest", ["", "# p/", "prefix: p/", "prefix: p/\nkeys:", "keys:"])
def test_a_file_that_was_cut_short_stops_the_pruning_of_a_shared_prefix(rest):
    with pytest.raises(CommandFailed, match=r"^b\.yaml, line"):
        united("prefix: p/\nkeys: {a: 1}", rest, prunes=True)


@pytest.mark.slow
async def test_the_files_of_several_teams_are_one_plan():
    files = {
        "d/app.yaml": "prefix: app/\nkeys: {a: 1}\nusers: {web: [db]}",
        "d/db.yaml": "prefix: app/db/\nkeys: {b: 1}\nusers: {web: [app]}",
        "d/mail.json": '{"prefix": "mail/", "keys": {"c": 1}, "users": {"web": []}}',
        "d/roles.yaml": "roles: {app: [], db: []}",
    }
    write(files)
    async with open_terminal() as terminal, terminal.client() as client:
        lease, _ = await client.grant_lease(600)
        kept = {"between/x", "mail/jobs/begun", "__claims/mail/jobs/begun~attempt"}
        for key in (*kept, "app/old", "app/db/old", "mail/old"):
            await client.put(key, "1")
        before = (await client.put("app/db/leased", "1", lease_id=lease)).revision
        dry = await terminal.run("apply", *reversed(files), "--prune", "--dry-run")
        assert "are not pruned: 2\n6 to create, 3 to delete\n" in dry.out
        done = await terminal.run("apply", "d", "--prune", "-y", "--expect", dry.out.split()[-1])
        after = await client.get_prefix("")
        assert (done.status, after.revision) == (0, before + 1)
        new = {"app/a", "app/db/b", "app/db/leased", "mail/c"}
        assert {kv.key.decode() for kv in after} == kept | new
        assert await client.auth.roles_of("web") == ["app", "db"]
        assert (await terminal.run("apply", "d", "--prune", "--check")).status == 0

        for text, words in (
            ("\nusers: {web: [none]}", "d/new.yaml, line 2: neither the file"),
            ("prefix: app/\nkeys: {db/leased: 2}", "d/new.yaml, line 2: the key"),
        ):
            write({"d/new.yaml": text})
            done = await terminal.run("apply", "d", "-y")
            assert (done.status, words in done.err) == (3, True)
        write({"empty/.gitkeep": ""})
        assert (await terminal.run("apply", "empty", "--prune", "-y")).status == 3
        assert (await terminal.run("apply", "--prune", "-y")).status == 128
        assert (await client.get_prefix("")).revision == after.revision
