"""Keeps web pages out: decides from a request's header fields whether it is served.

A browser adds `Origin` to each request with which a page could write, or read the response of
another site: to every POST, WebSocket and cross-origin read.  No page can remove that field.

Some WebSocket libraries send an origin that equals `Host`.  So does a page whose site has pointed
its own name at this machine (DNS rebinding), and only the other fields tell the two apart.  A GET
of such a page has no origin at all, so the peer port and the endpoints that tell something about
keys serve no browser.
Source: Fetch standard, "Origin header"; RFC 6454; RFC 6455 §10.2; CVE-2018-5702.
"""

from collections.abc import Callable, Iterable, Sequence

from trioetcd.wire.http import HTTPHandler, HTTPRequest, HTTPResponse, plain_text

ANY = "*"
FORBIDDEN = 403
REFUSED = "requests from web pages are refused; --cors lists the origins that are allowed"
ONLY_FOR_COMMANDS = "this endpoint tells about keys, and is only for trioetcd's commands"
ONLY_FOR_MEMBERS = "this is the peer port, which serves no browser"
KEY_LIST = "/debug/usage"
KEY_PAGES = frozenset({KEY_LIST, "/debug/changes", "/debug/compacted"})

_DEFAULT_PORTS = {"http": ":80", "ws": ":80", "https": ":443", "wss": ":443"}

type Fields = Sequence[tuple[bytes, bytes]]


class Origins:
    """The origins whose pages may call a port; none by default, and all with ANY."""

    def __init__(self, allowed: Iterable[str] = ()) -> None:
        self._allowed = frozenset(map(_canonical, allowed))
        self.allows_all = ANY in self._allowed

    def lists(self, origin: bytes) -> bool:
        return self.allows_all or _canonical(origin.decode("latin-1")) in self._allowed

    def admits(self, fields: Fields) -> bool:
        """Whether a request with these header fields, whose names are lower case, is served."""
        return all(
            self.lists(value) or (_names_host(value, fields) and not _is_browser(fields))
            for name, value in fields
            if name == b"origin" and value
        )

    def refusal(self, request: HTTPRequest) -> HTTPResponse | None:
        """The response to a request that must have no effect; None if it is served."""
        if not self.admits(request.headers):
            return plain_text(FORBIDDEN, REFUSED)
        if request.path in KEY_PAGES and not self.allows_all and _may_be_browser(request):
            return plain_text(FORBIDDEN, ONLY_FOR_COMMANDS)
        return None


def refusal_at_peer_port(request: HTTPRequest) -> HTTPResponse | None:
    """Like `Origins.refusal`.  A GET with a member's header fields would receive Raft's log."""
    if _is_browser(request.headers) or request.header(b"origin"):
        return plain_text(FORBIDDEN, ONLY_FOR_MEMBERS)
    return None


def guarded(
    handler: HTTPHandler, refusal: Callable[[HTTPRequest], HTTPResponse | None]
) -> HTTPHandler:
    """Wrap a handler, so that it sees no request that is refused."""

    async def handle(request: HTTPRequest) -> HTTPResponse:
        return refusal(request) or await handler(request)

    return handle


def _canonical(origin: str) -> str:
    """An origin as browsers write it: in lower case, and without its scheme's default port."""
    origin = origin.lower()
    return origin.removesuffix(_DEFAULT_PORTS.get(origin.partition("://")[0], ""))


def _names_host(origin: bytes, fields: Fields) -> bool:
    """Whether an origin names the request's own host.  Libraries may omit the scheme."""
    scheme, _, authority = origin.decode("latin-1").rpartition("://")
    hosts = [value.decode("latin-1") for name, value in fields if name in (b"host", b":authority")]
    names = {_canonical(f"{scheme}://{one}") for one in (authority, *hosts)}
    return bool(hosts) and len(names) == 1


def _is_browser(fields: Fields) -> bool:
    """Some browsers let a page replace its `User-Agent`, but each also sends `Accept-Language`."""
    return any(
        name == b"accept-language" or (name == b"user-agent" and b"mozilla/" in value.lower())
        for name, value in fields
    )


def _may_be_browser(request: HTTPRequest) -> bool:
    """The endpoint that lists keys trusts no `User-Agent` at all; the commands send none."""
    is_strict = request.path == KEY_LIST and request.header(b"user-agent") is not None
    return is_strict or _is_browser(request.headers)
