"""What the pytest plugin costs, and a checkout without symbolic links."""

import os
import shutil
import subprocess
import sys

import pytest

from tests.architecture.source import ROOT

TESTS = """
import sys

def ours():
    return {name: module for name, module in sys.modules.items() if name.startswith("trioetcd")}

LIGHT = {"trioetcd", "trioetcd.testing", "trioetcd.testing.fixtures"}

def test_without_a_fixture_only_the_plugin_is_imported():
    assert ours().keys() == LIGHT
    assert "trio" not in sys.modules

def test_with_a_fixture_nothing_else_is_rewritten(etcd_client):
    etcd_client.put("a", 1)
    rewritten = {name for name, module in ours().items() if "@pytest_ar" in vars(module)}
    assert rewritten == LIGHT
"""


@pytest.mark.slow
def test_pytest_imports_little_and_rewrites_no_asserts_of_ours(tmp_path):
    (tmp_path / "test_cost.py").write_text(TESTS)
    # Marks the package for rewriting, as pytest does with the file list of an installed wheel.
    (tmp_path / "installed.py").write_text(
        "import pytest\npytest.register_assert_rewrite('trioetcd')\n"
    )
    command = [sys.executable, "-m", "pytest", "-p", "installed", "-p", "trioetcd.testing.fixtures"]
    environment = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)
    assert "2 passed" in done.stdout, done.stdout


@pytest.mark.slow
def test_a_checkout_without_symbolic_links_works(tmp_path):
    for folder in ("trioetcd", "wire", "actors"):
        shutil.copytree(ROOT / folder, tmp_path / folder, symlinks=True)
    for folder in ("wire", "actors"):  # as Git for Windows checks them out
        link = tmp_path / "trioetcd" / folder
        link.unlink()
        link.write_text(f"../{folder}")
    program = """
import os, trioetcd.testing, trioetcd.wire
assert trioetcd.wire.__file__.startswith(os.getcwd())
with trioetcd.testing.serve() as server:
    server.client.put("a", 1)
"""
    subprocess.run([sys.executable, "-c", program], cwd=tmp_path, check=True)
