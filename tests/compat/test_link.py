"""`trioetcd util link-etcd3` provides the name `etcd3`, and never hides python-etcd3."""

import os
import subprocess
import sys

import pytest

from trioetcd.cli.main import main


def link(*arguments) -> int:
    return main(["util", "link-etcd3", *map(str, arguments)])


def printed(code: str, *path) -> str:
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(map(str, path))}
    done = subprocess.run([sys.executable, "-c", code], env=environment, capture_output=True)
    return (done.stdout + done.stderr).decode()


def install_real(directory) -> None:
    (directory / "etcd3").mkdir(parents=True)
    (directory / "etcd3/__init__.py").write_text("from etcd3.utils import WHICH")
    (directory / "etcd3/utils.py").write_text("WHICH = 'real'")


@pytest.mark.slow
def test_an_unchanged_program_works_until_the_link_is_removed(tmp_path, etcd):
    etcd.client.put("a", "1")
    port = etcd.url.rpartition(":")[2]
    code = (
        "from etcd3.utils import to_bytes; import etcd3\n"
        f"print(etcd3.client('127.0.0.1', {port}).get(to_bytes('a'))[0])"
    )
    (tmp_path / "roles/etcd3").mkdir(parents=True)  # not a package
    assert link(tmp_path) == link(tmp_path) == link(tmp_path / "second") == 0
    assert printed(code, tmp_path / "roles", tmp_path, tmp_path / "second") == "b'1'\n"
    assert link(tmp_path, "--remove") == link(tmp_path, "--remove") == 0
    assert "No module named 'etcd3'" in printed(code, tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("place", ["before", "link", "after"])
def test_a_python_etcd3_that_is_installed_later_is_imported(tmp_path, place):
    assert link(tmp_path / "link") == 0
    install_real(tmp_path / place)
    path = [tmp_path / name for name in ("before", "link", "after")]
    assert printed("import etcd3; print(etcd3.WHICH)", *path) == "real\n"


def test_an_installed_python_etcd3_is_named(tmp_path, monkeypatch, capsys):
    install_real(tmp_path / "real")
    monkeypatch.syspath_prepend(tmp_path / "real")
    assert link(tmp_path / "link") == 1
    assert f"installed at {tmp_path}/real/etcd3" in capsys.readouterr().err
    assert not (tmp_path / "link").exists()


@pytest.mark.parametrize("flags", [[], ["--remove"]])
def test_another_file_of_that_name_is_left_alone(tmp_path, flags):
    (tmp_path / "etcd3.py").write_text("mine")
    assert link(tmp_path, *flags) == 1
    assert (tmp_path / "etcd3.py").read_text() == "mine"


def test_the_default_is_the_environment_and_every_user_can_read_the_file(tmp_path, monkeypatch):
    monkeypatch.setattr("sysconfig.get_path", {"purelib": str(tmp_path)}.get)
    assert link() == 0
    assert (tmp_path / "etcd3.py").stat().st_mode & 0o444 == 0o444
