"""`trioetcd gateway start`: finds the members, listens, and forwards until a signal.

Source: etcd server/etcdmain/gateway.go.
"""

import signal
import sys
from collections.abc import Sequence

import trio

from trioetcd.cli.log_output import LineLog
from trioetcd.cli.pflag import Flag, Parsed
from trioetcd.cli.proxies.startup import address_of, find_members, refuse_loop, run_start
from trioetcd.cli.proxies.tcp_proxy import Proxy
from trioetcd.cli.serve.process import notify_systemd
from trioetcd.wire.net.network import (
    RealNetwork,
)
from trioetcd.wire.tls.factory import TLSSettings

FLAGS = {
    "listen-addr": Flag("127.0.0.1:23790", "address at which clients connect"),
    "endpoints": Flag(("127.0.0.1:2379",), "client addresses of the members, separated by commas"),
    "discovery-srv": Flag("", "domain whose SRV records name the members"),
    "discovery-srv-name": Flag("", "suffix of the service name in those records"),
    "insecure-discovery": Flag(False, "use discovered members without validating certificates"),
    "trusted-ca-file": Flag(
        "", "CA that must have signed the certificates of discovered members, for the domain"
    ),
    "retry-delay": Flag(60.0, "how long to avoid a member after a connection to it has failed"),
}


def gateway(arguments: Sequence[str], program: str) -> int:
    """Run the gateway and return its exit status."""
    return run_start(FLAGS, _until_signal, arguments, program)


async def _until_signal(parsed: Parsed) -> None:
    log, network = LineLog([sys.stderr]), RealNetwork()
    tls = TLSSettings(trusted_ca_file=parsed.text("trusted-ca-file"))
    remotes = await find_members(parsed, network, log, tls)
    address = address_of(parsed.text("listen-addr"))
    await refuse_loop(address, remotes, "gateway")
    listeners = await network.listen(address)
    proxy = Proxy(remotes, parsed.seconds("retry-delay"), network, log)
    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
        async with trio.open_nursery() as nursery:
            await nursery.start(trio.serve_listeners, proxy.serve, listeners)
            endpoints = [str(remote.address) for remote in remotes]
            log.info("ready to proxy client requests", endpoints=endpoints)
            notify_systemd("READY=1")
            await anext(signals)
            nursery.cancel_scope.cancel()
