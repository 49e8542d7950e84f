"""In every path that the library takes, `~` is the home directory."""

import shutil
from dataclasses import fields, replace
from pathlib import Path

import pytest

from trioetcd import NodeSettings, TLSSettings, open_node
from trioetcd.wire.support.paths import expand_data_path


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    for variable in ("HOME", "USERPROFILE"):
        monkeypatch.setenv(variable, str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "home").mkdir()
    return tmp_path / "home"


def test_only_a_leading_tilde_is_expanded(home):
    assert expand_data_path("~/x") == expand_data_path(Path("~/x")) == home / "x"
    assert expand_data_path("a/~") == Path("a/~")
    assert expand_data_path("./~/x") == Path.cwd() / "~/x"


def test_data_that_an_earlier_release_put_below_a_tilde_stay_in_use(caplog):
    Path("~/x").mkdir(parents=True)
    assert expand_data_path("~/x") == Path.cwd() / "~/x"
    assert "move it there" in caplog.text


@pytest.mark.slow
async def test_data_that_are_moved_as_advised_stay_in_use(home, caplog):
    async with (
        open_node(NodeSettings(data_dir=Path.cwd() / "~/x")) as node,
        node.client() as client,
    ):
        await client.put("key", "value")
    (home / "x").mkdir()  # a move would put the data inside it
    old = expand_data_path("~/x")
    assert "stop the member and move it there, but first rename any directory" in caplog.text
    (home / "x").rename(home / "away")
    shutil.move(old, home / "x")
    async with open_node(NodeSettings(data_dir="~/x")) as node, node.client() as client:
        assert await client.text("key") == "value"


def test_certificate_files_are_in_the_home_directory(home):
    names = [one.name for one in fields(TLSSettings) if one.name.endswith("_file")]
    assert set(map(Path, TLSSettings(**dict.fromkeys(names, "~/x"))._files)) == {home / "x"}


async def test_a_snapshot_is_saved_in_the_home_directory(home):
    async with open_node() as node, node.client() as client:
        await client.maintenance.save_snapshot("~/saved.db")
    assert (home / "saved.db").exists()


@pytest.mark.parametrize(
    "name", ["data_dir", "wal_dir", "peer_certs_dir", "backup_key_file", "audit_log"]
)
def test_the_files_of_a_member_are_in_the_home_directory(home, name):
    assert getattr(replace(NodeSettings(**{name: "~/x"})), name) == home / "x"
