"""The program of a pod that writes through the Service, and logs when each write has succeeded."""

import itertools
import os
import time

import trioetcd

INTERVAL_SECONDS = 0.1


def main() -> None:
    password = os.environ["PASSWORD"]
    with trioetcd.blocking.open_client(
        "http://etcd:2379", user="root", password=password
    ) as client:
        for number in itertools.count():
            try:
                client.put(f"written/{number}", "")
            except trioetcd.EtcdError as error:
                print("failed", time.monotonic(), repr(error), flush=True)
            else:
                print("wrote", time.monotonic(), f"written/{number}", flush=True)
            time.sleep(INTERVAL_SECONDS)


if __name__ == "__main__":
    main()
