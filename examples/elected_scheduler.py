"""A scheduler that runs on several machines, of which one at a time does the work.

python examples/elected_scheduler.py http://127.0.0.1:2379 first &
python examples/elected_scheduler.py http://127.0.0.1:2379 second &
"""

import math
import sys

import trio

import trioetcd
from trioetcd import op
from trioetcd.client import Hold

TTL = 10  # seconds after which another one takes over from one that is lost
PAUSE = 1.0  # seconds between two jobs


async def run_jobs(client: trioetcd.Client, leader: Hold) -> None:
    while True:
        number = int(await client.text("jobs/done", "0")) + 1
        done = await client.txn(  # refused if another one leads by then
            when=[op.key(leader.key).create_revision == leader.token],
            then=[op.put("jobs/done", number)],
        )
        if done.succeeded:
            print("job", number, flush=True)
        await trio.sleep(PAUSE)


async def main(url: str, name: str) -> None:
    async with trioetcd.open_client(url) as client:
        async for term in client.terms("scheduler", name, ttl=TTL, wait=math.inf):
            async with term as leader:  # cancelled when the leadership is lost
                print(name, "leads", flush=True)
                await run_jobs(client, leader)


if __name__ == "__main__":
    trio.run(main, sys.argv[1], sys.argv[2])
