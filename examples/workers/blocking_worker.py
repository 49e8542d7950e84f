"""A queue worker without async code, whose jobs finish after SIGTERM or Ctrl-C.

python examples/workers/blocking_worker.py
"""

import multiprocessing
import signal
import sys
import time

import trioetcd

if __name__ == "__main__":
    multiprocessing.set_start_method("spawn")  # in case a job starts processes
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with trioetcd.blocking.open_client("http://127.0.0.1:2379") as client:
        client.queue("jobs").run_worker(lambda job: print(job.text), concurrency=8, grace=8)
        while True:
            time.sleep(60)
