"""A client's endpoints: the blocking client of each, the choice among them, and their errors.

As in python-etcd3, calls stay with one endpoint until it fails, so that `status`, `defragment` and
serializable reads concern one known member.  Each endpoint therefore has a blocking client of its
own, which starts with its first call.  Watches use a client of all endpoints, and so can resume at
any of them.
"""

import random
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from trioetcd import blocking
from trioetcd.client import MaybeApplied, Retry, TLSSettings
from trioetcd.compat.etcd3 import unsupported
from trioetcd.compat.etcd3.exceptions import (
    NoServerAvailableError,
    NotSupportedError,
    RpcError,
    rpc_error,
    translated,
)
from trioetcd.compat.etcd3.grpc_options import GrpcOptions, parse_options
from trioetcd.compat.etcd3.sharing import ClientSettings, SharingClient, open_sharing_client
from trioetcd.wire.errors import BadURL, EtcdError, Status
from trioetcd.wire.grpc.client.errors import Unreachable
from trioetcd.wire.grpc.client.failures import classify
from trioetcd.wire.net.network import parse_url

if TYPE_CHECKING:
    from google.protobuf.message import Message

CLOSED = "Cannot invoke RPC on closed channel!"  # grpcio's words, which programs look for


class Endpoint:
    """The address of a member.  `creds` come from `MultiEndpointEtcd3Client.get_secure_creds`.

    For `time_retry` seconds after a failure, the endpoint is tried only after all others.
    """

    channel = unsupported.attribute("channel", unsupported.INSTEAD_OF_CHANNEL)
    use = unsupported.function("channel")

    def __init__(
        self,
        host: str,
        port: int | str,
        secure: bool = True,
        creds: TLSSettings | None = None,
        time_retry: float = 300.0,
        opts: GrpcOptions | None = None,
    ) -> None:
        if secure and creds is None:
            raise ValueError("a secure endpoint needs `creds`; for plain text pass secure=False")
        if secure and not isinstance(creds, TLSSettings):
            raise NotSupportedError(
                "grpcio's credentials cannot be read: pass a trioetcd.TLSSettings, or the result "
                "of MultiEndpointEtcd3Client.get_secure_creds(ca_cert, cert_key, cert_cert)"
            )
        self.host = host
        self.netloc = f"{host}:{port}"
        self.secure = secure
        self.protocol = "https" if secure else "http"
        self.credentials = creds
        self.time_retry = time_retry
        self.in_use = False
        self.last_failed = 0.0  # time.time(); 0 if the last call has succeeded
        self.options = parse_options(opts)
        try:
            parse_url(self.url)
        except BadURL as error:
            raise ValueError(
                f"{self.netloc!r} is not a host name or an IP address with a port; for several "
                "servers use MultiEndpointEtcd3Client"
            ) from error

    @property
    def url(self) -> str:
        """The endpoint as `trioetcd.blocking.open_client` takes it."""
        if self.netloc.startswith("unix:"):  # the socket's name ends with the port, as in etcd
            path = self.netloc.removeprefix("unix:").removeprefix("//")
            return f"{'unixs' if self.secure else 'unix'}://{path}"
        return f"{self.protocol}://{self.netloc.removeprefix('dns:///')}"  # grpcio's default

    def fail(self) -> None:
        """Mark the endpoint as failed, so that a client with `failover` prefers the others."""
        self.in_use, self.last_failed = False, time.time()

    def is_failed(self) -> bool:
        """Whether it has failed within `time_retry` seconds, and not responded since."""
        return time.time() < self.last_failed + self.time_retry

    def close(self) -> None:
        """Mark the endpoint as unused.  Its connections belong to the client, and close with it."""
        self.in_use = False

    def __str__(self) -> str:
        return f"Endpoint({self.url})"


class Connections:
    """The blocking clients behind one python-etcd3 client.  Threads may share it."""

    def __init__(
        self, endpoints: Iterable[Endpoint], user: str, password: str, failover: bool
    ) -> None:
        """Raises ValueError if there is no endpoint, and TLSError for unusable certificates."""
        self.endpoints = {endpoint.netloc: endpoint for endpoint in endpoints}
        if not self.endpoints:
            raise ValueError("a client needs at least one endpoint")
        if password and not user:
            raise ValueError("a password needs a user")
        everywhere = list(self.endpoints.values())
        self.current = random.choice(everywhere)
        self.failover = failover
        self._user, self._password = user, password
        self._timeout: float | None = None
        self._is_closed = False
        # The key None has the client of all endpoints, which only watches use.
        self._clients: dict[Endpoint | None, SharingClient] = {}
        has_alternatives = failover and len(everywhere) > 1
        if has_alternatives:
            self._clients[None] = self._open(everywhere, Retry())
        # The next endpoint is a better bet than another attempt at the same one.
        retry = Retry(rounds=1) if has_alternatives else Retry()
        self._clients |= {endpoint: self._open([endpoint], retry) for endpoint in everywhere}
        # The same clients, with the current `timeout`.
        self._with_timeout = {key: one.client for key, one in self._clients.items()}

    def _open(self, endpoints: list[Endpoint], retry: Retry) -> SharingClient:
        credentials = {one.credentials for one in endpoints if one.secure}
        options = endpoints[0].options
        if len(credentials) > 1 or any(one.options != options for one in endpoints):
            raise NotSupportedError("with `failover`, give all endpoints the same creds and opts")
        addresses = [parse_url(one.url) for one in endpoints]
        tls = next(iter(credentials), None)
        return open_sharing_client(
            ClientSettings(addresses, tls, options, retry, self._user, self._password)
        )

    @property
    def timeout(self) -> float | None:
        """The limit for a call at one endpoint, in seconds."""
        return self._timeout

    @timeout.setter
    def timeout(self, seconds: float | None) -> None:
        self._with_timeout = {
            key: one.client.with_timeout(seconds) for key, one in self._clients.items()
        }
        self._timeout = seconds

    @property
    def for_watches(self) -> blocking.Client:
        return self._with_timeout.get(None) or self._with_timeout[self.current]

    def run[T](self, call: Callable[[blocking.Client], T], *, is_stream: bool = False) -> T:
        """Make a call at the current endpoint; with `failover`, at the others if that is safe.

        Unless it opens a stream, `call` must only return the result of one method of the client.

        Raises:
            RpcError: the call has failed.
            NoServerAvailableError: it has failed at all endpoints, as had earlier calls.
            ValueError: the client is closed.
        """
        candidates = self._candidates()
        had_all_failed = self.failover and candidates[0].is_failed()  # failed ones come last
        with self.rpc_errors():
            while True:
                self.current.in_use = False
                endpoint = self.current = candidates.pop(0)
                endpoint.in_use = True
                try:
                    result: T = self._call_at(endpoint, call, is_stream)
                except EtcdError as error:
                    if classify(error).is_transient:  # python-etcd3 counts timeouts, too
                        endpoint.fail()
                    if not _may_try_elsewhere(error):
                        raise
                    if not candidates:
                        if had_all_failed:
                            raise NoServerAvailableError("all endpoints have failed") from error
                        raise
                else:
                    endpoint.last_failed = 0.0
                    return result

    def _call_at(self, endpoint: Endpoint, call: Callable[[Any], Any], is_stream: bool) -> Any:
        sharing = self._clients[endpoint]
        if sharing.needs_own_thread and not is_stream and not self._is_closed:
            return sharing.call_on_own_thread(call, self._timeout)  # which passes a Trio client
        return call(self._with_timeout[endpoint])

    def _candidates(self) -> list[Endpoint]:
        if not self.failover:
            return [self.current]
        return sorted(
            self.endpoints.values(), key=lambda one: (one.is_failed(), one is not self.current)
        )

    def check_size(self, request: Message) -> None:
        """Raises RpcError if the request exceeds `grpc.max_send_message_length`."""
        size, limit = request.ByteSize(), self.current.options.send_bytes
        if size > limit:
            text = f"Sent message larger than max ({size} vs. {limit})"
            raise rpc_error(Status.RESOURCE_EXHAUSTED, text)

    @contextmanager
    def rpc_errors(self) -> Iterator[None]:
        """Raise the blocking client's errors as grpcio would."""
        try:
            yield
        except EtcdError as error:
            status = Status.UNAVAILABLE if was_unreachable(error) else error.status
            raise rpc_error(status, error.text) from error
        except RuntimeError:
            if self._is_closed:
                raise ValueError(CLOSED) from None
            raise

    def close(self) -> None:
        self._is_closed = True
        for one in self._clients.values():
            one.client.close()


@contextmanager
def etcd3_errors() -> Iterator[None]:
    """Raise python-etcd3's own exception for an RpcError, if there is one."""
    try:
        yield
    except RpcError as error:
        if (translation := translated(error)) is error:
            raise
        raise translation from error


def _may_try_elsewhere(error: EtcdError) -> bool:
    """Not after a timeout, which has used up the call's time, nor if a write may be applied."""
    return classify(error).may_repeat(is_write=isinstance(error, MaybeApplied))


def was_unreachable(error: BaseException | None) -> bool:
    """Whether connecting has failed, even if `timeout` has then cut the retries short."""
    while error is not None and not isinstance(error, Unreachable):
        error = error.__cause__
    return error is not None
