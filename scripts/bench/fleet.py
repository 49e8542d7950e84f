"""Measure the CPU time that a fleet of agents costs a member, and whether it survives a restart.

Each agent has its own certificate for mutual TLS, a lease of 10 seconds and five watches.  The
member is killed and started again, all agents connect within a second, and then they renew their
leases.  The member thus sees each certificate for the first time.
A ratio is the other server's CPU time divided by ours, so higher is better.

    python scripts/bench.py fleet
    python scripts/bench.py fleet --agents 300 --baseline a2ae131c --only go-3.5.1,trioetcd

The agents send prepared frames, so that they leave the cores to the server.
"""

import argparse
import asyncio
import resource
import ssl
import statistics
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import grpc
import hpack
from google.protobuf.message import Message

from scripts.bench.servers import Server, add_server_options, compared, scratch_directory
from scripts.bench.tls import security
from trioetcd.cli.util.certificates import authority, issue, new_key
from trioetcd.wire.grpc import framing
from trioetcd.wire.http2.frames import HEADER, HEADER_BYTES, PREFACE, Flag, Type, frame
from trioetcd.wire.pb import etcdserverpb as pb

TTL_SECONDS = 10
RENEWALS = 3  # in one TTL, as with etcd's Go client
WATCHES = 5
ARRIVAL_SECONDS = 1.0  # in which all agents begin to connect
CONNECT_SECONDS = 120.0  # for all of them
GRANTS_IN_FLIGHT = 200
LEASE_STREAM, WATCH_STREAM, GET_STREAM = 1, 3, 5
RECONNECTION, RENEWAL, EXPIRED = "reconnection, CPU µs", "renewal, CPU µs", "leases expired"


def message_frame(stream: int, message: Message, flags: int = 0) -> bytes:
    return frame(Type.DATA, flags, stream, framing.frame(message.SerializeToString()))


def opening_frames() -> bytes:
    """What each agent sends first: it opens its streams, reads a key and creates its watches."""
    encoder, frames = hpack.Encoder(), [PREFACE, frame(Type.SETTINGS, 0, 0, b"")]
    methods = {
        LEASE_STREAM: "Lease/LeaseKeepAlive",
        WATCH_STREAM: "Watch/Watch",
        GET_STREAM: "KV/Range",
    }
    for stream, method in methods.items():
        fields = {":method": "POST", ":scheme": "https", ":path": f"/etcdserverpb.{method}"}
        fields |= {":authority": "localhost", "content-type": "application/grpc", "te": "trailers"}
        frames.append(frame(Type.HEADERS, Flag.END_HEADERS, stream, encoder.encode(fields)))
    frames.append(message_frame(GET_STREAM, pb.RangeRequest(key=b"/app/0"), Flag.END_STREAM))
    for number in range(WATCHES):
        request = pb.WatchRequest(create_request={"key": b"/app/%d" % number})
        frames.append(message_frame(WATCH_STREAM, request))
    return b"".join(frames)


class Agent:
    """One connection.  Like grpc-go, it responds to DATA with a window update and a ping."""

    def __init__(self, lease: int, context: ssl.SSLContext) -> None:
        self.lease = lease
        self.renewals = 0  # that the server has responded to
        self.is_watching = asyncio.Event()
        self._context = context
        self._watch_responses = framing.MessageReader(1 << 20)
        self._watches = 0
        self._is_pinging = False

    async def run(self, port: int, opening: bytes, position: float) -> None:
        """`position`, from 0 to 1, spreads the agents over time."""
        await asyncio.sleep(position * ARRIVAL_SECONDS)
        while True:
            try:
                await self._connect(port, opening, position)
            except* ConnectionError, EOFError:  # an overloaded server gives up handshakes
                await asyncio.sleep(ARRIVAL_SECONDS)

    async def _connect(self, port: int, opening: bytes, position: float) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=self._context)
        self._watches, self._is_pinging = 0, False
        renewal = message_frame(LEASE_STREAM, pb.LeaseKeepAliveRequest(ID=self.lease))
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._read(reader, writer))
                writer.write(opening + renewal)
                await asyncio.sleep(position * TTL_SECONDS / RENEWALS)
                while True:
                    await asyncio.sleep(TTL_SECONDS / RENEWALS)
                    writer.write(renewal)
        finally:
            writer.transport.abort()

    async def _read(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while True:
            first, flags, stream = HEADER.unpack(await reader.readexactly(HEADER_BYTES))
            kind, payload = Type(first & 0xFF), await reader.readexactly(first >> 8)
            if kind == Type.DATA and payload:
                self._count(stream, payload)
                if not self._is_pinging:
                    self._is_pinging = True
                    update = frame(Type.WINDOW_UPDATE, 0, 0, len(payload).to_bytes(4))
                    writer.write(update + frame(Type.PING, 0, 0, bytes(8)))
            elif kind in (Type.SETTINGS, Type.PING) and not flags:
                writer.write(frame(kind, Flag.ACK, 0, payload if kind == Type.PING else b""))
            elif kind == Type.PING:
                self._is_pinging = False

    def _count(self, stream: int, payload: bytes) -> None:
        if stream == LEASE_STREAM:
            self.renewals += 1
        elif stream == WATCH_STREAM:
            for response in map(pb.WatchResponse.FromString, self._watch_responses.feed(payload)):
                self._watches += response.created and not response.canceled
            if self._watches == WATCHES:
                self.is_watching.set()


def client_contexts(folder: Path, count: int, curve: str) -> list[ssl.SSLContext]:
    """Issue `count` client certificates; the last one and their CA stay in `folder`."""
    now, contexts = datetime.now(UTC), []
    ca = authority("agents", "ecdsa", 10, now)
    (folder / "client-ca.pem").write_bytes(ca.certificate)
    for number in range(count):
        key = new_key("ecdsa")
        pair = issue(ca, f"agent-{number}", [], server=False, key=key, days=10, now=now)
        (folder / "client.pem").write_bytes(pair.certificate + pair.key)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # saves CPU time
        context.load_cert_chain(folder / "client.pem")
        context.set_ecdh_curve(curve)
        context.set_alpn_protocols(["h2"])
        contexts.append(context)
    return contexts


def channel_to(server: Server) -> grpc.Channel:
    ca, own = ((server.security.folder / name).read_bytes() for name in ("ca.pem", "client.pem"))
    return grpc.secure_channel(server.addresses[0], grpc.ssl_channel_credentials(ca, own, own))


def grant_leases(server: Server, agents: list[Agent]) -> None:
    requests = [pb.LeaseGrantRequest(ID=agent.lease, TTL=TTL_SECONDS) for agent in agents]
    with channel_to(server) as channel:
        grant = channel.unary_unary("/etcdserverpb.Lease/LeaseGrant")
        for start in range(0, len(requests), GRANTS_IN_FLIGHT):
            some = requests[start : start + GRANTS_IN_FLIGHT]
            for call in [grant.future(request.SerializeToString()) for request in some]:
                call.result()


def count_leases(server: Server) -> int:
    with channel_to(server) as channel:
        response = channel.unary_unary("/etcdserverpb.Lease/LeaseLeases")(b"")
    return len(pb.LeaseLeasesResponse.FromString(response).leases)


async def run_agents(server: Server, agents: list[Agent]) -> None:
    """Note the figures of a member that has just started."""
    opening, cost = opening_frames(), server.cost()
    async with asyncio.TaskGroup() as group:
        tasks = [
            group.create_task(agent.run(server.port, opening, number / len(agents)))
            for number, agent in enumerate(agents)
        ]
        async with asyncio.timeout(CONNECT_SECONDS):
            for agent in agents:
                await agent.is_watching.wait()
        server.note(RECONNECTION, cost.per_call(len(agents))[0])
        await asyncio.sleep(TTL_SECONDS / RENEWALS)
        cost, before = server.cost(), sum(agent.renewals for agent in agents)
        await asyncio.sleep(TTL_SECONDS)
        server.note(RENEWAL, cost.per_call(sum(agent.renewals for agent in agents) - before)[0])
        server.note(EXPIRED, len(agents) - await asyncio.to_thread(count_leases, server))
        for task in tasks:
            task.cancel()


def measure(server: Server, agents: list[Agent]) -> None:
    try:
        server.start()
        grant_leases(server, agents)
        for process in server.processes:
            process.kill()
            process.wait()
        server.start()
        asyncio.run(run_agents(server, agents))
    finally:
        server.forget()


def report(servers: list[Server]) -> None:
    *others, ours = servers
    names = [server.name for server in servers] + [f"ratio to {other.name}" for other in others]
    print(f"{'':<22}" + "".join(f"{name:>20}" for name in names))
    for row in (RECONNECTION, RENEWAL):
        cells = [f"{statistics.median(server.figures[row]):>20,.0f}" for server in servers]
        for other in others:
            rounds = zip(other.figures[row], ours.figures[row], strict=True)
            cells.append(f"{statistics.median(theirs / own for theirs, own in rounds):>20.2f}")
        print(f"{row:<22}" + "".join(cells))
    print(f"{EXPIRED:<22}" + "".join(f"{max(one.figures[EXPIRED]):>20,}" for one in servers))


def main(arguments: list[str]) -> None:
    options = parse_arguments(arguments)
    _, descriptors = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, descriptors))
    with scratch_directory(options.directory) as directory:
        scratch, servers = Path(directory), []
        mutual = replace(security("clients", scratch), is_mutual=True)
        contexts = client_contexts(scratch, options.certificates or options.agents, options.curve)
        for name, command in compared(options, scratch).items():
            (scratch / name).mkdir()
            servers.append(Server(name, command, scratch / name, security=mutual))
        for server in servers * options.rounds:
            leases = range(1, options.agents + 1)
            measure(server, [Agent(lease, contexts[lease % len(contexts)]) for lease in leases])
    report(servers)


def parse_arguments(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser("bench.py fleet", description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--agents", type=int, default=3000)
    parser.add_argument("--certificates", type=int, help="let the agents share this many")
    parser.add_argument("--curve", default="prime256v1", help="of the key exchange")
    parser.add_argument("--rounds", type=int, default=1)
    add_server_options(parser)
    return parser.parse_args(arguments)
