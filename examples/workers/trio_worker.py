"""A queue worker on Trio, whose jobs finish after SIGTERM or Ctrl-C.

python examples/workers/trio_worker.py
"""

import multiprocessing
import signal

import trio

import trioetcd


async def main():
    with trio.open_signal_receiver(signal.SIGTERM) as signals:
        async with trioetcd.open_client("http://127.0.0.1:2379") as client:
            client.queue("jobs").run_worker(lambda job: print(job.text), concurrency=8, grace=8)
            await anext(signals)


if __name__ == "__main__":
    multiprocessing.set_start_method("spawn")
    trio.run(main)
