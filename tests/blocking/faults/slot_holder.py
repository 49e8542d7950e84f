"""A program that holds a semaphore again and again, and prints the times at which it was valid.

    python -m tests.blocking.faults.slot_holder ADDRESS

Each line has the process id, the token, and a monotonic time after which `is_lost` was still false.
"""

import os
import sys
import time
from contextlib import suppress

from trioetcd import blocking
from trioetcd.errors import LeaseLost, NoAnswer

SIZE = 2


def main(address: str) -> None:
    client, parent = blocking.open_client(address), os.getppid()
    while os.getppid() == parent:
        with suppress(LeaseLost, NoAnswer), client.semaphore("slots", SIZE, ttl=2) as slot:
            for _ in range(10):
                now = time.monotonic()
                if not slot.is_lost:
                    os.write(1, f"{os.getpid()} {slot.token} {now}\n".encode())
                time.sleep(0.03)


if __name__ == "__main__":
    main(*sys.argv[1:])
