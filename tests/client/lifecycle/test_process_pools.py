"""The manual's workers, with jobs that start processes."""

import signal

import pytest

from tests.client.lifecycle.process import CLIENTS, PROGRAMS, started

pytestmark = pytest.mark.realtime

JOB = """
import multiprocessing, time

def compute(job):
    with multiprocessing.Pool(1) as pool:
        pool.apply(abs, [1])
        pool.apply_async(time.sleep, [30]).wait(0.1)  # so that SIGTERM meets a busy process
    print(285)
"""


@pytest.mark.parametrize("kind", [*CLIENTS, "cpu"])
def test_a_jobs_processes_neither_hang_nor_stop_the_worker(server, kind, tmp_path):
    program = (PROGRAMS.parents[3] / f"examples/workers/{kind}_worker.py").read_text("utf-8")
    program = program.replace("http://127.0.0.1:2379", server.url)
    path = tmp_path / "worker.py"
    path.write_text(JOB + program.replace("lambda job: print(job.text)", "compute"), "utf-8")
    queue = server.client.queue("sums" if kind == "cpu" else "jobs")
    with started(path) as process:
        for count in (1, 2):
            queue.put(10)
            process.expect("285", count)
        process.send_signal(signal.SIGTERM)
        process.expect_exit()
    assert (process.output.split(), queue.length()) == (["285"] * 2, 0)
