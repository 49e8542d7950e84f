"""Rejects every request that is not from our own page, in the browser that has the token.

A page of another site may send requests here, through a name that resolves to this machine (DNS
rebinding) or with the cookie.  So the host must be a name of the loopback interface, an origin must
be this server's, and every request for cluster data needs the cookie.  Ports are not compared:
through a tunnel the browser sees another one.
Source: RFC 6454 (Origin), RFC 6265bis (SameSite), W3C Fetch Metadata (Sec-Fetch-Site).
"""

from dataclasses import dataclass
from hashlib import sha256
from hmac import compare_digest
from urllib.parse import urlsplit

from trioetcd.wire.http import HTTPRequest

LOOPBACK = ("127.0.0.1", "localhost", "::1")
OWN_PAGE = (b"same-origin", b"none")  # "none": typed into the address bar
NO_STORE = (b"cache-control", b"no-store")
HEADERS = [
    (
        b"content-security-policy",
        b"default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
        b"connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
        b"require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    (b"x-content-type-options", b"nosniff"),
    (b"referrer-policy", b"no-referrer"),
    (b"cross-origin-opener-policy", b"same-origin"),
    (b"cross-origin-resource-policy", b"same-origin"),
    NO_STORE,
]


@dataclass(frozen=True)
class Guard:
    """`token` opens a session, `session` is the secret that its cookie holds.

    Browsers send a cookie to all ports of a host, so each server has a cookie name of its own.
    """

    token: str
    session: str
    cookie: str = "trioetcd-ui"

    @property
    def edition(self) -> str:
        """A part of the URLs of cached files that changes whenever the server starts."""
        return sha256(self.session.encode()).hexdigest()[:16]

    def stranger(self, request: HTTPRequest) -> str:
        """Why a request does not come from this server's page; empty if it does."""
        host = (request.header(b"host") or b"").decode("latin-1")
        if _name_of(host) not in LOOPBACK:
            return "this page is served only at 127.0.0.1 and localhost"
        origin = request.header(b"origin")
        if origin is not None and origin.decode("latin-1") != f"http://{host}":
            return "cross-origin requests are not allowed"
        site = request.header(b"sec-fetch-site")
        if site is not None and site not in OWN_PAGE and not _is_link(request):
            return "cross-origin requests are not allowed"
        return ""

    def is_token(self, given: str) -> bool:
        return _same(given, self.token)

    def has_session(self, request: HTTPRequest) -> bool:
        """Whether a cookie has the session's secret.

        The browser also sends the cookies of all other programs on this host.  They may have any
        syntax, which `http.cookies` would reject, or the same name as ours.
        """
        headers = (value.decode("latin-1") for name, value in request.headers if name == b"cookie")
        cookies = (cookie.strip() for header in headers for cookie in header.split(";"))
        return any(_same(cookie, f"{self.cookie}={self.session}") for cookie in cookies)

    @property
    def set_cookie(self) -> tuple[bytes, bytes]:
        value = f"{self.cookie}={self.session}; Path=/api; HttpOnly; SameSite=Strict"
        return b"set-cookie", value.encode()


def _name_of(host: str) -> str:
    try:
        return urlsplit(f"//{host}").hostname or ""
    except ValueError:
        return ""


def _is_link(request: HTTPRequest) -> bool:
    """Whether the request follows a link to the page, which itself has no data of clusters."""
    return (
        request.method == "GET"
        and request.header(b"sec-fetch-mode") == b"navigate"
        and request.header(b"sec-fetch-dest") == b"document"
        and not request.path.startswith("/api/")
    )


def _same(given: str, secret: str) -> bool:
    return compare_digest(given.encode(errors="replace"), secret.encode())
