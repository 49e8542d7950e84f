"""How long clients wait when a leader is stopped, in a cluster of etcd and trioetcd.

    python scripts/soak/move_pauses.py                      # with etcd 3.4.23; some minutes
    python scripts/soak/move_pauses.py --kind etcd-3.5.1 --rounds 20

At each member that keeps running, three clients put one key after the other, also after an error.
A pause lies between two puts that succeed.  etcd drops what its followers send to a leader that
hands over, so their clients wait for its request timeout of 7 s; the last line shows that for etcd
alone.  Exits with 1 if a pause with trioetcd members is 2 s or longer.
"""

import argparse
import sys
import tempfile
import threading
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from tests.interop.moving_cluster import MovingCluster
from tests.interop.processes import GO, Server
from trioetcd.blocking import open_client
from trioetcd.errors import EtcdError

LIMIT_SECONDS = 2.0
CLIENTS = 3  # at each member that stays
PUT_SECONDS = 0.005  # between two puts of a client
BEFORE_SECONDS, AFTER_SECONDS = 0.5, 8.0  # of load around a stop; 7 s are etcd's request timeout


class Client:
    """Puts keys at one member until it is stopped."""

    def __init__(self, server: Server, number: int) -> None:
        self._url = f"http://{server.address}"
        self._key = f"{server.client_port}/{number}"
        self._is_done = False
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()
        self.longest = 0.0  # seconds

    def _run(self) -> None:
        with open_client(self._url) as client:
            last = time.monotonic()
            while not self._is_done:
                try:
                    client.put(self._key, "")
                except EtcdError:
                    continue
                now = time.monotonic()
                self.longest, last = max(self.longest, now - last), now
                time.sleep(PUT_SECONDS)

    def end(self) -> float:
        """The longest pause."""
        self._is_done = True
        self._thread.join()
        return self.longest


def pauses(stopped: str, others: str, rounds: int) -> list[float]:
    """One pause for each round: a leader of kind `stopped` stops, next to two of kind `others`."""
    found = []
    with tempfile.TemporaryDirectory() as home:
        cluster = MovingCluster(Path(home))
        try:
            cluster.begin([others, others, stopped])
            server = cluster.members["m3"]
            stay = [cluster.members["m1"], cluster.members["m2"]]
            for _ in range(rounds):
                cluster.lead("m3")
                clients = [Client(one, number) for one in stay for number in range(CLIENTS)]
                time.sleep(BEFORE_SECONDS)
                server.stop()
                time.sleep(AFTER_SECONDS)
                found.append(max(client.end() for client in clients))
                server.start()
        finally:
            for server in cluster.members.values():
                server.kill()
    return found


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--kind", choices=GO, default="etcd-3.4.23")
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    worst = 0.0
    for stopped, others in (
        ("trioetcd", options.kind),
        (options.kind, "trioetcd"),
        (options.kind, options.kind),
    ):
        found = pauses(stopped, others, options.rounds)
        if "trioetcd" in (stopped, others):
            worst = max(worst, *found)
        shown = " ".join(f"{pause:.2f}" for pause in found)
        print(f"{stopped} stops, clients at {others}: {shown} s", flush=True)
    return int(worst >= LIMIT_SECONDS)


if __name__ == "__main__":
    sys.exit(main())
