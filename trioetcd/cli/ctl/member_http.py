"""Reads a member's HTTP endpoints, at the port and with the certificates that gRPC uses."""

import json
from contextlib import suppress
from dataclasses import dataclass
from email.utils import parsedate_to_datetime
from functools import partial

import h11
import trio

from trioetcd.cli.ctl.reasons import Cause, Reason, cause_of, connection_problem
from trioetcd.cli.ctl.session import PEER_PORT, TIMED_OUT, Access, Session
from trioetcd.cli.errors import CommandFailed
from trioetcd.wire.errors import AuthNotEnabled, BadURL, PermissionDenied
from trioetcd.wire.http1.client import Headers, Response, open_exchange
from trioetcd.wire.http1.proxy import with_proxy_note
from trioetcd.wire.net.connection_problems import ALERTS, ConnectionProblem
from trioetcd.wire.net.network import Address, Network, look_up, parse_url, reason
from trioetcd.wire.support.fan_out import ask_all
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.tls.errors import handshake_words, problem_of
from trioetcd.wire.tls.factory import ClientTLS, TLSError

NEEDS_ROOT = 403
USUAL_PEER_PORT = ":2380"
STARTING = "it does not serve yet: "  # begins the result of `unreachable_reason` for such a member
MAX_BYTES = 64 << 20  # of a response body


@dataclass(frozen=True)
class Page:
    status: int
    body: bytes
    certificates: tuple[bytes, ...] = ()  # the server's own and its intermediates, in DER
    clock: float | None = None  # the server's Unix time, rounded, minus Trio's time

    @property
    def text(self) -> str:
        return self.body.decode("utf-8", "replace")


async def fetch_page(
    session: Session,
    endpoint: str,
    target: str,
    accept: str = "*/*",
    seconds: float = 0,
    access: Access | None = None,
    token: str = "",
) -> Page:
    """GET a path, within `seconds` or the command's limit; `access` selects another cluster.

    Raises:
        CommandFailed: the endpoint does not answer, or not in HTTP.
    """
    network = session.dialing_network
    try:
        await session.wait_for_dns(access or session.access, [endpoint])
        with session.limit(seconds, endpoint):
            headers = [(b"Accept", accept.encode())]
            if token:
                headers.append((b"Authorization", token.encode()))
            return await _get(network, access or session.access, endpoint, target, headers)
    except (BadURL, TLSError) as error:
        raise CommandFailed(str(error)) from error
    except (OSError, h11.ProtocolError) as error:
        raise CommandFailed(f"{endpoint}: {reason(error)}") from error
    except trio.BrokenResourceError as error:
        raise CommandFailed(f"{endpoint}: {handshake_words(error)}") from error


async def fetch_as_root(session: Session, endpoint: str, target: str, seconds: float = 0) -> Page:
    """Like `fetch_page`, and log in if the endpoint is for root only.

    Raises:
        CommandFailed: see `fetch_page`.
        EtcdError: the log-in has failed.
    """
    return await UserPages(session, endpoint).fetch(target, seconds)


class UserPages:
    """One member's endpoints that need a user.  A login serves until its token is refused."""

    def __init__(self, session: Session, endpoint: str) -> None:
        self._session = session
        self.endpoint = endpoint
        self._token = session.access.token

    async def fetch(self, target: str, seconds: float = 0) -> Page:
        """Raises what `fetch_as_root` raises."""
        session, access = self._session, self._session.access
        fetch = partial(fetch_page, session, self.endpoint, target, seconds=seconds)
        if access.user and access.tls.client_cert_file and not self._token:
            with suppress(AuthNotEnabled):  # without a token, the certificate would name the user
                self._token = await session.token_at(self.endpoint, refused="")
        page = await fetch(token=self._token)
        for _ in range(2):  # the session's token, and then a new one
            if page.status != NEEDS_ROOT or not access.user:
                break
            if self._token and PermissionDenied.text in page.text:  # a new token would not help
                break
            self._token = await session.token_at(self.endpoint, refused=self._token)
            page = await fetch(token=self._token)
        return page


async def unreachable_reason(session: Session, endpoint: str, access: Access | None = None) -> str:
    """Why calls cannot reach an endpoint; empty if they can.

    Returns within --dial-timeout after the DNS lookup, whereas a call keeps retrying.
    """
    limit = max(session.parsed.seconds("dial-timeout"), 0)
    network, access = session.dialing_network, access or session.access
    try:
        await look_up(network, parse_url(access.url(endpoint)), session.lookup_seconds)
        with trio.fail_after(limit):
            page = await _get(network, access, endpoint, "/version", [(b"Accept", b"*/*")])
    except trio.TooSlowError:
        text = with_proxy_note(TIMED_OUT, network, parse_url(access.url(endpoint)))
        return Reason(text, Cause.DEADLINE)
    except (BadURL, TLSError, CommandFailed) as error:
        return str(error)
    except OSError as error:
        return Reason(reason(error), problem=problem_of(error))
    except trio.BrokenResourceError as error:
        why, problem = handshake_words(error), problem_of(error)
        if problem in (ConnectionProblem.EOF, ConnectionProblem.NOT_TLS):
            why += "; if the endpoint does not use TLS, try http://"
        return Reason(why, problem=problem)
    except h11.RemoteProtocolError:
        return "the response is not HTTP; if the endpoint uses TLS, try https://"
    return _why_starting(page)


def _why_starting(page: Page) -> str:
    """A member that waits to start responds to `/version` with its reason; others do not."""
    with suppress(ValueError, KeyError, TypeError):
        return Reason(STARTING + str(json.loads(page.body)["reason"]), Cause.STARTING)
    return ""


async def explain_unreachable(session: Session, said: str) -> None:
    """Print why endpoints have not answered, unless the error has said so already."""
    reasons = await ask_all(session.silent or session.endpoints, partial(_explanation, session))
    for endpoint, why in reasons.items():
        if why and why not in said:
            session.console.complain(f"{endpoint}: {why}")


async def _explanation(session: Session, endpoint: str) -> str:
    """The result of `unreachable_reason`, with a hint at the likely mistake."""
    why = await unreachable_reason(session, endpoint)
    if cause_of(why) is Cause.DEADLINE:
        why = why.replace(TIMED_OUT, "no answer")
    if why and endpoint.rstrip("/").endswith(USUAL_PEER_PORT):  # its TLS may admit only members
        return f"{why}; {PEER_PORT}"
    if connection_problem(why) in ALERTS and not session.access.tls.client_cert_file:
        return f"{why}; no --cert was given"
    return why


async def _get(
    network: Network, access: Access, endpoint: str, target: str, headers: Headers
) -> Page:
    address = parse_url(access.url(endpoint))
    tls = ClientTLS(access.tls, NullLog()) if address.secure else None
    return await get_page(network, address, tls, target, headers)


async def get_page(
    network: Network, address: Address, tls: ClientTLS | None, target: str, headers: Headers
) -> Page:
    """GET a path on a new connection, without a time limit."""
    async with open_exchange(await network.connect(address), address, tls) as exchange:
        headers = [*headers, (b"Connection", b"close")]
        response = await exchange.request("GET", target, headers, b"", MAX_BYTES)
    return Page(response.status, response.body, exchange.certificates, _clock(response))


def _clock(response: Response) -> float | None:
    date = response.headers.get(b"date", b"")
    try:
        return parsedate_to_datetime(date.decode("latin-1")).timestamp() - trio.current_time()
    except ValueError:  # the header is missing or malformed
        return None
