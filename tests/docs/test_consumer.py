"""The manual's sharded consumer, while its processes join, stop, freeze and crash."""

import signal
import subprocess
import sys
from contextlib import ExitStack

import pytest

from tests.architecture.source import ROOT
from tests.docs.blocks import file_in
from tests.polling import wait_until
from trioetcd import blocking
from trioetcd.testing import serve

SHARDS, LINES = 4, 25  # the second for each step


@pytest.mark.slow
@pytest.mark.realtime
def test_the_consumer_processes_each_line_once_and_in_order(tmp_path):
    """Each fault comes after a checkpoint, so not even a crash may repeat a line."""
    program = file_in(ROOT / "docs/library/partitions.md", "consumer.py")
    written = 0

    def start() -> subprocess.Popen:
        source = program.replace("http://127.0.0.1:2379", server.url)
        command = [sys.executable, "-c", source.replace("ttl=10", "ttl=4, settle=0")]
        process = stack.enter_context(subprocess.Popen(command, stdout=output, cwd=tmp_path))
        stack.callback(process.kill)
        return process

    def append_and_wait(workers: int) -> None:
        nonlocal written
        for shard in range(SHARDS):
            with (tmp_path / f"shard-{shard}.log").open("a") as log:
                log.writelines(f"{shard} {written + line}\n" for line in range(LINES))
        written += LINES
        wait_until(lambda: is_done(workers), 60)

    def is_done(workers: int) -> bool:
        owners = {kv.lease_id for kv in client.get_prefix("ingest/") if b"~" not in kv.key}
        offsets = [int(kv.value) for kv in client.get_prefix("checkpoints/")]
        return (len(owners), offsets) == (workers, [written] * SHARDS)

    with (
        serve() as server,
        blocking.open_client(server.url) as client,
        (tmp_path / "output").open("a") as output,
        ExitStack() as stack,
    ):
        first, second, third = start(), start(), start()
        append_and_wait(3)
        first.terminate()
        append_and_wait(2)
        assert first.wait(60) == 0
        second.send_signal(signal.SIGSTOP)
        append_and_wait(1)
        second.send_signal(signal.SIGCONT)
        append_and_wait(2)
        third.kill()
        append_and_wait(1)
    rows = [tuple(map(int, row.split())) for row in (tmp_path / "output").read_text().splitlines()]
    for shard in range(SHARDS):
        tokens, _, lines = zip(*(row for row in rows if row[1] == shard), strict=True)
        assert (list(lines), list(tokens)) == (list(range(written)), sorted(tokens))
