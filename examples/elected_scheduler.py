"""A scheduler that runs on several machines, of which one at a time does the work.

python examples/elected_scheduler.py http://127.0.0.1:2379 first &
python examples/elected_scheduler.py http://127.0.0.1:2379 second &
"""

import math
import sys

import trio

import trioetcd
from trioetcd.client import Hold

TTL = 10  # seconds after which another one takes over from one that is lost
PAUSE = 1.0  # seconds between two jobs


async def run_jobs(client: trioetcd.Client, leader: Hold) -> None:
    fenced = client.fenced_by(leader)  # its writes are refused once another one leads
    while True:
        print("job", await fenced.increment("jobs/done"), flush=True)
        await trio.sleep(PAUSE)


async def main(url: str, name: str) -> None:
    async with trioetcd.open_client(url) as client:
        async for term in client.terms("scheduler", name, ttl=TTL, wait=math.inf):
            async with term as leader:  # cancelled when the leadership is lost
                print(name, "leads", flush=True)
                await run_jobs(client, leader)


if __name__ == "__main__":
    trio.run(main, sys.argv[1], sys.argv[2])
