"""Applications that make the same call by different routes, and record what they see of it.

None of them repeats a call by itself.  Whatever is repeated, a client library or a proxy has done.
"""

import http.client
import json
import socket
import ssl
import subprocess
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, suppress
from functools import partial
from itertools import cycle
from pathlib import Path
from typing import Any, NamedTuple

import grpc
from google.protobuf import json_format

from tests.interop.etcd_programs import program
from tests.interop.processes import GO, clean_environment
from tests.interop.proxy_process import running_proxy
from trioetcd.wire.pb import etcdserverpb

PATIENCE = 60  # seconds, after which a call that has no result counts as silent


class Call(NamedTuple):
    """One call, as gRPC, the JSON gateway and etcdctl spell it."""

    method: str  # such as `etcdserverpb.KV/Put`
    path: str  # of the gateway, below /v3/
    request: Any
    response_type: Any
    words: tuple[str, ...] = ()  # empty if etcdctl has no command for the call
    standard_input: str = ""
    header_bytes: int = 0  # of further metadata

    @property
    def name(self) -> str:
        return self.method.rpartition("/")[2]


class Login(NamedTuple):
    user: str
    password: str
    token: str


class Seen:
    """What an application has seen of one call so far."""

    def __init__(self, read: Callable[[Seen], None], abandon: Callable[[], object]) -> None:
        """`read` runs on a thread until the call ends, which `abandon` brings about."""
        self.text = ""  # of all responses
        self.error: str | None = None
        self.abandon = abandon
        self._reader = threading.Thread(target=read, args=(self,), daemon=True)
        self._reader.start()

    @property
    def is_over(self) -> bool:
        return not self._reader.is_alive()

    def receive(self, responses: Iterable[Any]) -> None:
        for response in responses:
            if isinstance(response, etcdserverpb.WatchResponse) and response.canceled:
                compacted = "compacted " if response.compact_revision else ""
                self.error = f"{compacted}{response.cancel_reason}"
                return
            self.text += str(response)[:1000]


class Etcdctl:
    """Go's client."""

    is_go, proxy = True, ""

    def __init__(self, version: str, addresses: list[str], home: Path, *flags: str) -> None:
        self.name = f"etcdctl {version}"
        timeouts = f"--dial-timeout={PATIENCE}s", f"--command-timeout={PATIENCE}s"
        endpoints = f"--endpoints={','.join(addresses)}"
        self._command = [program(version, "etcdctl"), endpoints, *timeouts, *flags]
        self._home = home

    def start(self, call: Call, login: Login | None) -> Seen:
        user = [f"--user={login.user}:{login.password}"] if login else []
        process = subprocess.Popen(
            [*self._command, *user, *call.words],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            cwd=self._home,
            env=clean_environment(),
        )

        def read(seen: Seen) -> None:
            with process:
                process.stdin.write(call.standard_input)
                process.stdin.close()
                for line in process.stdout:
                    if not line.startswith('{"level":'):  # the library's log
                        seen.text += line
            if process.returncode:
                seen.error = seen.text

        return Seen(read, process.kill)


class Grpcio:
    """grpcio, which takes several endpoints in turn."""

    name, is_go, proxy = "grpcio", False, ""

    def __init__(self, addresses: list[str], tls: grpc.ChannelCredentials | None = None) -> None:
        options = [("grpc.lb_policy_name", "round_robin"), ("grpc.use_local_subchannel_pool", 1)]
        target = f"ipv4:{','.join(addresses)}"
        if tls is None:
            self.channel = grpc.insecure_channel(target, options)
        else:
            self.channel = grpc.secure_channel(target, tls, options)

    def start(self, call: Call, login: Login | None) -> Seen:
        metadata = [("token", login.token)] if login else []
        metadata += [("padding", "x" * call.header_bytes)] if call.header_bytes else []
        has_ended = threading.Event()

        def requests() -> Iterator[bytes]:
            yield call.request.SerializeToString()
            if call.name in ("Watch", "LeaseKeepAlive"):  # Go's proxy ends them with the requests
                has_ended.wait()

        stub = self.channel.stream_stream(f"/{call.method}", None, call.response_type.FromString)
        responses = stub(requests(), metadata=metadata, wait_for_ready=True)

        def read(seen: Seen) -> None:
            try:
                seen.receive([next(responses)] if call.name == "LeaseKeepAlive" else responses)
            except grpc.RpcError as error:
                seen.error = f"{error.code().name}: {error.details()}"
            finally:
                responses.cancel()
                has_ended.set()

        return Seen(read, responses.cancel)


class Gateway:
    """A client of the JSON gateway, which takes several endpoints in turn."""

    name, is_go, proxy = "gateway", False, ""

    def __init__(self, addresses: list[str], tls: ssl.SSLContext | None = None) -> None:
        self._addresses = cycle(addresses)
        secure = partial(http.client.HTTPSConnection, context=tls)
        self._connect = http.client.HTTPConnection if tls is None else secure

    def start(self, call: Call, login: Login | None) -> Seen:
        headers = {"Authorization": login.token} if login else {}
        headers |= {"Grpc-Metadata-Padding": "x" * call.header_bytes} if call.header_bytes else {}
        connection = self._connect(next(self._addresses))
        body = json_format.MessageToJson(call.request, preserving_proto_field_name=True)
        connection.request("POST", f"/v3/{call.path}", body, headers)
        sock = socket.socket(fileno=socket.dup(connection.sock.fileno()))

        def read(seen: Seen) -> None:
            try:
                seen.receive(_responses(connection.getresponse(), call.response_type))
            except (OSError, http.client.HTTPException) as error:
                seen.error = repr(error)
            finally:
                connection.close()
                sock.close()

        def abandon() -> None:
            with suppress(OSError):  # the call has ended
                sock.shutdown(socket.SHUT_RDWR)

        return Seen(read, abandon)


def _responses(reply: http.client.HTTPResponse, response_type: Any) -> Iterator[Any]:
    """Raises HTTPException for each kind of error."""
    if reply.status != http.HTTPStatus.OK:
        raise http.client.HTTPException(reply.status, reply.reason, reply.read())
    unparsed = b""
    while chunk := reply.read1():  # unlike `readline`, it raises if the body is cut off
        *lines, unparsed = (unparsed + chunk).split(b"\n")
        yield from (_parse(line, response_type) for line in lines)
    if unparsed:
        yield _parse(unparsed, response_type)


def _parse(line: bytes, response_type: Any) -> Any:
    fields = json.loads(line)
    if "error" in fields:
        raise http.client.HTTPException(line)
    return json_format.ParseDict(fields.get("result", fields), response_type())


def open_applications(stack: ExitStack, addresses: list[str], home: Path) -> list[Any]:
    """One application for each route to these members, until the stack is closed."""

    def behind_proxy(kind: str, make: Callable[[list[str]], Any]) -> Any:
        """A proxy of its own, so that no watch is shared with another application."""
        flag = f"--endpoints={','.join(addresses)}"
        application = make([stack.enter_context(running_proxy(home, flag, kind=kind)).address])
        application.name += f" behind the proxy of {kind}"
        application.proxy = kind
        return application

    python = [Grpcio(addresses), behind_proxy(max(GO), Grpcio)]
    for application in python:
        stack.enter_context(application.channel)
    go = [Etcdctl(version, addresses, home) for version in GO.values()]
    go += [behind_proxy(kind, partial(Etcdctl, GO[kind], home=home)) for kind in GO]
    return [*go, *python, Gateway(addresses)]
