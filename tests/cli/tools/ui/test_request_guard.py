"""Which requests the web page's server accepts, and the security headers of its responses."""

import json
import re

import pytest

from tests.cli.tools.ui.pages import COOKIE, GUARD, HOST, Browser, open_pages
from trioetcd.cli.tools.ui.static_files import KEPT

API = "/api/here/folder"
JSON = (b"content-type", b"application/json")


@pytest.fixture
async def browser():
    async with open_pages() as opened:
        yield opened


async def test_a_token_opens_the_session_and_leaves_the_address(browser: Browser):
    opened = await browser.ask("/c/here/keys?prefix=/a%FF&token=the+token")
    headers = dict(opened.headers)
    assert (opened.status, headers[b"location"]) == (303, b"/c/here/keys?prefix=%2Fa%FF")
    assert headers[b"set-cookie"] == b"ui=the-session; Path=/api; HttpOnly; SameSite=Strict"
    wrong = await browser.ask("/?token=another")
    assert (wrong.status, dict(wrong.headers)[b"location"]) == (303, b"/")
    assert b"set-cookie" not in dict(wrong.headers)


async def test_a_token_opens_the_only_cluster(browser: Browser):
    """At once, without a page that then goes there."""
    assert dict((await browser.ask("/?token=the+token")).headers)[b"location"] == (
        b"/c/here/overview"
    )


@pytest.mark.slow
async def test_a_cluster_may_have_any_name():
    """Profiles are named by people, as `eu/production`."""
    async with open_pages(name="büro/1 & 2") as browser:
        at = "b%C3%BCro%2F1%20%26%202"
        for target in ("health", "folder?prefix="):
            assert (await browser.ask(f"/api/{at}/{target}", COOKIE)).status == 200
        for path, to in (("/", f"/c/{at}/overview"), (f"/c/{at}/keys", f"/c/{at}/keys")):
            opened = await browser.ask(f"{path}?token=the+token")
            assert dict(opened.headers)[b"location"].decode() == to


async def test_browsers_keep_files_for_this_server_alone(browser: Browser):
    """A later server at the same port could else be shown with scripts of another program."""
    document = (await browser.ask("/")).body.decode()
    [script] = re.findall(r'<script type="module" src="([^"]+)"', document)
    kept = await browser.ask(script)
    assert [v for k, v in kept.headers if k == b"cache-control"] == [KEPT[1]]
    assert kept.body == (await browser.ask("/static/app.js")).body
    other = await browser.ask(script.replace(GUARD.edition, "0" * 16))
    assert other.status == 404
    for target in ("/", "/static/app.js", API):
        assert dict((await browser.ask(target, COOKIE)).headers)[b"cache-control"] == b"no-store"


async def test_no_token_leads_to_another_host(browser: Browser):
    opened = await browser.ask("//example.com/?token=the+token")
    assert dict(opened.headers)[b"location"] == b"/example.com/"
    opened = await browser.ask("/\\example.com/?token=the+token")  # which browsers take for slashes
    assert dict(opened.headers)[b"location"] == b"/%5Cexample.com/"


async def test_cluster_data_needs_the_session_cookie(browser: Browser):
    assert (await browser.ask(API, COOKIE)).status == 200
    for headers in ([], [(b"cookie", b"ui=guessed")], [(b"cookie", b"\xff;;=")]):
        refused = await browser.ask(API, *headers)
        assert refused.status == 401
        assert json.loads(refused.body)["locked"]
    assert (await browser.ask("/")).status == 200  # the page itself, which then says so


@pytest.mark.quick(2)
@pytest.mark.parametrize(
    "other",
    [
        b"theme=dark blue",
        b'json={"a": 1}',
        b'open="',
        b"bare",
        b"a[0]=\xfc",
        b"path=/",
        b"ui=stale",
    ],
)
async def test_cookies_of_other_programs_are_ignored(browser: Browser, other: bytes):
    for cookies in ([other, COOKIE[1]], [COOKIE[1], other]):
        assert (await browser.ask(API, (b"cookie", b"; ".join(cookies)))).status == 200
        assert (await browser.ask(API, *((b"cookie", one) for one in cookies))).status == 200
    assert (await browser.ask(API, (b"cookie", other))).status == 401


@pytest.mark.parametrize("host", [b"example.com:2385", b"", b"127.0.0.1.example.com", b"[::1"])
async def test_a_foreign_host_name_is_rejected(browser: Browser, host: bytes):
    for target in ("/", API, "/static/app.js"):
        assert (await browser.ask(target, COOKIE, host=host)).status == 403


@pytest.mark.parametrize("host", [b"localhost:8000", b"[::1]:2385", b"127.0.0.1"])
async def test_loopback_names_are_accepted(browser: Browser, host: bytes):
    assert (await browser.ask(API, COOKIE, host=host)).status == 200


@pytest.mark.parametrize(
    "headers",
    [
        [(b"origin", b"http://example.com")],
        [(b"origin", b"null")],
        [(b"origin", b"https://127.0.0.1:2385")],
        [(b"origin", b"http://127.0.0.1:3000")],
        [(b"sec-fetch-site", b"cross-site")],
        [(b"sec-fetch-site", b"same-site")],
        [
            (b"sec-fetch-site", b"cross-site"),
            (b"sec-fetch-mode", b"navigate"),
            (b"sec-fetch-dest", b"document"),
        ],
    ],
)
async def test_other_pages_are_refused(browser: Browser, headers: list[tuple[bytes, bytes]]):
    assert (await browser.ask(API, COOKIE, *headers)).status == 403


async def test_a_link_to_the_page_may_be_followed(browser: Browser):
    headers = [
        (b"sec-fetch-site", b"cross-site"),
        (b"sec-fetch-mode", b"navigate"),
        (b"sec-fetch-dest", b"document"),
    ]
    assert (await browser.ask("/c/here/keys", *headers)).status == 200


async def test_every_response_has_the_strict_policy(browser: Browser):
    for target in (
        "/",
        "/static/app.js",
        API,
        "/api/here/nothing",
        "/api/here/watch?watch=key:0:a",
    ):
        headers = dict((await browser.ask(target, COOKIE)).headers)
        policy = headers[b"content-security-policy"].decode()
        assert policy.startswith("default-src 'none'; script-src 'self'")
        assert "unsafe" not in policy
        assert headers[b"x-content-type-options"] == b"nosniff"
        assert headers[b"cache-control"] == b"no-store"


async def test_only_files_of_the_page_are_served(browser: Browser):
    assert (await browser.ask("/static/app.js")).status == 200
    for name in ("../server.py", "..%2Fserver.py", "/etc/passwd", "", "."):
        assert (await browser.ask(f"/static/{name}")).status == 404


@pytest.mark.slow
async def test_without_write_nothing_is_changed():
    async with open_pages(may_write=False) as browser:
        for what in ("put", "delete"):
            refused = await browser.change(what, key="a", value="1", revision=0)
            assert refused["status"] == 403
            assert "--write" in refused["error"]
        assert await browser.client.get("a") is None


@pytest.mark.slow
async def test_a_form_of_another_page_changes_nothing(browser: Browser):
    body = b'{"key": "a", "value": "1", "revision": 0}'
    plain = (b"content-type", b"text/plain")
    for headers in ([plain], [JSON, (b"origin", b"http://example.com")], []):
        answer = await browser.ask("/api/here/put", COOKIE, *headers, method="POST", body=body)
        assert answer.status in (403, 415)
    assert await browser.client.get("a") is None
    assert (await browser.ask("/api/here/put", COOKIE, JSON)).status == 404  # GET
    own = (b"origin", b"http://" + HOST)
    done = await browser.ask("/api/here/put", COOKIE, JSON, own, method="POST", body=body)
    assert done.status == 200
