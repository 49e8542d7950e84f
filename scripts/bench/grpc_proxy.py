"""Compare trioetcd's gRPC proxy with Go's, in turn and in front of the same member.

    TRIOETCD_EXTRA_ETCD=/path/to/etcd python scripts/bench/grpc_proxy.py

Prints the median rate, and the proxy's CPU time for one call or event.  The shapes `put` and `get`
are `connections x calls in flight`, and need h2load.  `watch` is `connections x watches on each`.
"""

import argparse
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from statistics import median

import trio

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from contextlib import closing

from scripts.bench.tls import processor_seconds
from scripts.bench.workloads import repeat_call, request_of, watch
from tests.interop.differential.clients import Client
from tests.interop.processes import GO, KINDS, Server, running
from tests.interop.proxy_process import running_proxy
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.framing import frame
from trioetcd.wire.pb import etcdserverpb as pb

SHAPES = ["put:1x1", "get:1x1", "put:16x16", "get:16x16", "watch:100x1", "watch:20x5"]


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("shapes", nargs="*", default=SHAPES)
    parser.add_argument("--go", choices=GO, default=KINDS[-1], help="whose proxy to compare with")
    parser.add_argument("--member", choices=KINDS, default=KINDS[-1])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=1.0, help="of each round of calls")
    options = parser.parse_args()
    with ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        member = stack.enter_context(running(options.member, home / "member"))
        flag = f"--endpoints={member.address}"
        kinds = "trioetcd", options.go
        proxies = [stack.enter_context(running_proxy(home, flag, kind=kind)) for kind in kinds]
        print(f"trioetcd's proxy, then that of {options.go}, in front of {options.member}")
        for shape in options.shapes:
            compare(proxies, shape, options.rounds, options.seconds)


def compare(proxies: list[Server], shape: str, rounds: int, seconds: float) -> None:
    results = [[measure(proxy, shape, seconds) for proxy in proxies] for _ in range(rounds)]
    if not (results := list(filter(all, results))):
        return
    (ours, our_cpu), (theirs, their_cpu) = (
        map(median, zip(*of_proxy, strict=True)) for of_proxy in zip(*results, strict=True)
    )
    rates = f"{ours:9,.0f} {theirs:9,.0f} a second ({ours / theirs:.2f})"
    print(f"{shape:12} {rates} {our_cpu:7.1f} {their_cpu:7.1f} µs of CPU time", flush=True)


def measure(proxy: Server, shape: str, seconds: float) -> tuple[float, float] | None:
    """The rate per second, and the µs of CPU time for each call or event; None: failed."""
    kind, _, size = shape.partition(":")
    connections, each = size.split("x")
    revision = revision_at(proxy)
    cpu, began = processor_seconds(proxy.pid), time.perf_counter()
    if kind == "watch":
        done = None
        try:
            done = trio.run(watch, proxy.client_port, int(connections), int(each))
        except* EtcdError:  # Go's proxy ends the stream of a client that lags
            print(f"{shape}: the proxy of {proxy.kind} has ended a watch")
        if done is None:
            return None
        rate = done / (time.perf_counter() - began)
    else:
        method, request = request_of(kind)
        body = proxy.home / "body"
        body.write_bytes(frame(request.SerializeToString()))
        url = f"http://{proxy.address}/etcdserverpb.KV/{method}"
        done, rate = repeat_call("h2load", url, body, connections, each, seconds)
    used = processor_seconds(proxy.pid) - cpu
    if kind == "put" and revision_at(proxy) != revision + done:
        raise SystemExit(f"{proxy.kind}: some puts have failed")
    return rate, used / done * 1e6


def revision_at(proxy: Server) -> int:
    with closing(Client(proxy.address)) as client:
        answer = client.call("etcdserverpb.KV/Range", pb.RangeRequest(key=b"a").SerializeToString())
    return pb.RangeResponse.FromString(answer.body).header.revision


if __name__ == "__main__":
    main()
