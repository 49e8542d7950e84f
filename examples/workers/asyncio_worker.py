"""A queue worker on asyncio, whose jobs finish after SIGTERM or Ctrl-C.

python examples/workers/asyncio_worker.py
"""

import asyncio
import multiprocessing
import signal
import sys

import trioetcd


async def main():
    stop = asyncio.Event()
    if sys.platform != "win32":  # where only Ctrl-C stops a worker
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    async with trioetcd.aio.open_client("http://127.0.0.1:2379") as client:
        client.queue("jobs").run_worker(lambda job: print(job.text), concurrency=8, grace=8)
        await stop.wait()


if __name__ == "__main__":
    multiprocessing.set_start_method("spawn")
    asyncio.run(main())
