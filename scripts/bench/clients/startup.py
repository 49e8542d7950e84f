"""Compares the CPU time from the start of Python to a client's first put with aetcd's.

    python -m scripts.bench.clients.startup

The last row only imports the libraries that every client needs, and so is the lower bound.
"""

import argparse
import os
import subprocess
import sys
from statistics import median

from trioetcd.testing import serve

PRELUDE = """
import os, sys, time
port = int(sys.argv[1])
url = f"http://127.0.0.1:{port}"

def report():
    print(time.process_time(), flush=True)
    os._exit(0)

async def put(opened):
    async with opened as client:
        await client.put(b"key", b"value")
        report()
"""
PROGRAMS = {
    "aetcd": "import asyncio, aetcd; asyncio.run(put(aetcd.Client('127.0.0.1', port)))",
    "Trio": "import trio, trioetcd; trio.run(put, trioetcd.open_client(url))",
    "asyncio": "import asyncio, trioetcd; asyncio.run(put(trioetcd.aio.open_client(url)))",
    "blocking": "import trioetcd; trioetcd.blocking.open_client(url).put('key', 'value'); report()",
    "libraries": "import trio, h2.connection, google.protobuf.message_factory; report()",
}


def cpu_seconds(python: str, program: str, port: str) -> float:
    environment = {**os.environ, "PYTHONDONTWRITEBYTECODE": ""}
    command = [python, "-P", "-c", PRELUDE + program, port]
    return float(subprocess.check_output(command, env=environment))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--python", default=sys.executable, help="as for another release")
    arguments = parser.parse_args()
    with serve() as server:
        port = server.url.rpartition(":")[2]
        _, *rounds = (  # the first round compiles the modules
            {name: cpu_seconds(arguments.python, code, port) for name, code in PROGRAMS.items()}
            for _ in range(arguments.rounds + 1)
        )
    for name in PROGRAMS:
        seconds = median(one[name] for one in rounds)
        ratio = median(one[name] / one["aetcd"] for one in rounds)
        print(f"{name:10} {seconds:.3f} s  {ratio:.2f} times aetcd")


if __name__ == "__main__":
    main()
