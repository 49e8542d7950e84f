"""A queue worker that runs each CPU-bound job in a process of its own.

python examples/workers/cpu_worker.py
"""

import multiprocessing
import signal
import sys
import time
from concurrent.futures import ProcessPoolExecutor

import trioetcd


def sum_of_squares(count):  # runs in another process
    return sum(number * number for number in range(count))


def work(job):
    with ProcessPoolExecutor(1) as pool:
        print(pool.submit(sum_of_squares, int(job.text)).result())


if __name__ == "__main__":
    multiprocessing.set_start_method("spawn")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with trioetcd.blocking.open_client("http://127.0.0.1:2379") as client:
        client.queue("sums").run_worker(work, concurrency=4, grace=8)
        while True:
            time.sleep(60)
