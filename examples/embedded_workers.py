"""An application whose processes are its own cluster: shared settings, and a job once per period.

export FOUNDERS=a=http://127.0.0.1:7001,b=http://127.0.0.1:7002,c=http://127.0.0.1:7003
python embedded_workers.py a http://127.0.0.1:7001  # and b, c; any further name joins
SIGTERM stops a process, and SIGUSR1 takes it out of the cluster for good."""

import math
import os
import signal
import sys
from dataclasses import dataclass

import trio

import trioetcd

EVERY = float(os.environ.get("REPORT_SECONDS", "60"))


@dataclass(frozen=True)
class Config:
    title: str = "report"  # the key app/config/title


async def write_reports(client: trioetcd.Client) -> None:
    async with client.settings("app/config/", Config, wait=math.inf, fallback=Config()) as config:
        async for period in client.schedule("app/report", every=EVERY, ttl=min(max(EVERY, 2), 10)):
            async with period as run:
                print(config.current.title, run.due, run.token, flush=True)


async def main(name: str, url: str) -> None:
    pairs = (pair.split("=") for pair in os.environ["FOUNDERS"].split(","))
    founders = {founder: (address,) for founder, address in pairs}
    settings = trioetcd.NodeSettings(
        name=name, peer_urls=(url,), data_dir=f"{name}.etcd", founders=founders
    )
    async with trioetcd.open_node(settings, listen=[f"unix://{name}.sock"]) as node:
        with trio.open_signal_receiver(signal.SIGTERM, signal.SIGUSR1) as signals:
            print("serving", flush=True)
            async with node.client() as client, trio.open_nursery() as nursery:
                nursery.start_soon(write_reports, client)
                received = await anext(signals)
                nursery.cancel_scope.cancel()
        if received == signal.SIGUSR1:
            await node.leave()


if __name__ == "__main__":
    trio.run(main, sys.argv[1], sys.argv[2])
