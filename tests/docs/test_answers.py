"""The manual's answers that are too large for an example on their page."""

import re
import subprocess
import sys
from pathlib import Path

import grpc
import pytest

from tests.architecture.source import ROOT
from tests.docs.blocks import chapters, file_in
from tests.interop.processes import running
from trioetcd import open_node
from trioetcd.testing import serve
from trioetcd.wire.errors import RequestTooLarge
from trioetcd.wire.pb import etcdserverpb as pb

REQUEST_BYTES = 1536 * 1024
WATCHES = 20_000


async def test_a_key_can_be_as_long_as_a_request():
    longest = b"k" * (REQUEST_BYTES - 100)
    async with open_node() as node, node.client() as client:
        await client.put(longest, "found")
        assert await client.text(longest) == "found"
        with pytest.raises(RequestTooLarge):
            await client.put(b"k" * REQUEST_BYTES, "")


@pytest.mark.realtime
def test_the_program_for_run_as_leader_leads_until_it_is_stopped():
    program = file_in(ROOT / "docs/library/recipes.md", "dispatcher.py")
    with serve() as server:
        command = [sys.executable, "-c", program.replace("http://127.0.0.1:2379", server.url)]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            try:
                assert process.stdout.readline().startswith("dispatching, with token ")
                assert process.poll() is None
            finally:
                process.kill()


def memory_of(pid: int) -> int:
    return 1024 * int(re.search(r"RssAnon:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[1])


@pytest.mark.realtime
@pytest.mark.parametrize("end", [b"", b"0"], ids=["keys", "prefixes"])
def test_a_watch_takes_less_than_2_kb(end, tmp_path):
    keys = [b"services/%06d/" % number for number in range(WATCHES)]
    creations = (pb.WatchCreateRequest(key=key, range_end=end and key[:-1] + end) for key in keys)
    requests = [pb.WatchRequest(create_request=one).SerializeToString() for one in creations]
    with (
        running("trioetcd", tmp_path) as server,
        grpc.insecure_channel(server.client_url.removeprefix("http://")) as channel,
    ):
        before = memory_of(server.pid)
        responses = channel.stream_stream("/etcdserverpb.Watch/Watch")(iter(requests))
        for _ in keys:
            response = pb.WatchResponse.FromString(next(responses))
            assert (response.created, response.canceled) == (True, False)
        assert memory_of(server.pid) - before < 2000 * WATCHES


@pytest.mark.realtime
def test_the_readiness_check_follows_an_outage(tmp_path: Path):
    page = ROOT / "docs/library/workers.md"
    [code] = [one.code for chapter in chapters(page) for one in chapter if "/ready" in one.code]
    program = {"__name__": "service"}
    with running("trioetcd", tmp_path) as server:
        exec(code.replace("http://127.0.0.1:2379", server.client_url), program)
        with program["client"] as client:
            client.get("k")
            assert program["ready"]().status_code == 200
            server.kill()
            assert program["ready"]().status_code == 503
