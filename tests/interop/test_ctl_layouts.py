"""With `--layout`, or under the name etcdctl, ctl prints what etcdctl 3.6.14 and 3.7.1 print."""

import json
from io import BytesIO

import pytest
import trio

from tests.interop.ctl_recording import outputs, recording
from trioetcd.cli.console import Console
from trioetcd.cli.ctl.commands import keys
from trioetcd.cli.ctl.main import run_ctl


def printed(program: str, **environ: str) -> dict[str, list[object]]:
    def run(arguments: list[str]) -> tuple[int, bytes, bytes]:
        out, err = BytesIO(), BytesIO()
        status = trio.run(run_ctl, arguments, Console(BytesIO(), out, err, environ), None, program)
        return status, out.getvalue(), err.getvalue()

    return outputs(run)


def recorded(version: str) -> dict[str, list[object]]:
    return json.loads(recording(version).read_text(encoding="utf-8"))


@pytest.fixture
def delays(monkeypatch) -> list[float]:
    """The delays of `del KEY END`, which are skipped."""
    found: list[float] = []

    async def sleep(seconds: float) -> None:
        found.append(seconds)

    monkeypatch.setattr(keys, "sleep", sleep)
    return found


def test_etcdctl_has_the_layout_of_3_6(delays):
    assert printed("etcdctl") == recorded("3.6")
    assert delays == [2]


def test_the_setting_selects_the_layout_of_3_7(delays):
    assert printed("trioetcd ctl", ETCDCTL_LAYOUT="3.7") == recorded("3.7")


def test_the_default_layout_stays_3_5_and_has_all_json_fields(delays):
    ours, theirs = printed("trioetcd ctl"), recorded("3.6")
    for line in ("endpoint status -w json", "endpoint hashkv -w json"):
        assert ours[line] == theirs[line]
    assert ours["endpoint hashkv -w simple"][1] == "127.0.0.1:12345, 1084519789\n"
    member = json.loads(ours["member list -w json --hex"][1])["members"][0]
    assert member["clientURLS"] == member["clientURLs"] == ["http://a:2"]
    assert delays == []
