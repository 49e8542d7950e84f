"""A replacement of a running member ends with a status that the unit does not restart."""

import re

import pytest

from tests.architecture.source import ROOT
from tests.cli.serve.command_line import flags, refused, serving
from tests.interop.processes import free_port
from trioetcd.cli.errors import REPLACEMENT_REFUSED_STATUS


def test_the_unit_restarts_after_every_other_failure():
    unit = (ROOT / "deploy/systemd/trioetcd.service").read_text()
    assert dict(re.findall(r"(?m)^(Restart|RestartPreventExitStatus)=(.*)", unit)) == {
        "Restart": "on-failure",
        "RestartPreventExitStatus": str(REPLACEMENT_REFUSED_STATUS),
    }


@pytest.mark.realtime
def test_the_refusal_has_a_status_of_its_own(tmp_path):
    port, quick = free_port(), ("--heartbeat-interval=50", "--election-timeout=500")
    second = (*flags(tmp_path / "b", free_port(), free_port()), f"--join=127.0.0.1:{port}", *quick)
    with serving(*flags(tmp_path / "a", port, free_port()), *quick):
        assert refused(*second)[0] == 1
        status, line = refused(*second, "--replace")
    assert status == REPLACEMENT_REFUSED_STATUS
    assert '"failed to start etcd","error":"cannot join the cluster: member ' in line
