"""A page in a real browser reaches no member, unless `--cors` lists its origin.

Chromium resolves every name below `localhost` to this machine.  So a script in the document
`http://rebound.localhost:PORT/version` is in the position of a page after DNS rebinding.
"""

import json
from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection, HTTPResponse
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from tests.cli.tools.ui.browser import BrowserProcess, Page, connected
from tests.free_port import free_port
from tests.interop.processes import Server, running
from tests.interop.proxy_process import running_proxy
from tests.seams import open_node

pytestmark = [pytest.mark.slow, pytest.mark.realtime]

KEY, VALUE = b"db/password", b"hunter2"
BODY = json.dumps({"key": b64encode(KEY).decode()})
FETCH = "fetch({}, {}).then(async (r) => [r.status, await r.text()], () => 'failed')"
SOCKET = """new Promise((done) => {{
  const socket = new WebSocket({});
  socket.onopen = () => socket.send({});
  socket.onmessage = (message) => done(message.data);
  socket.onerror = () => done('failed');
}})"""


@pytest.fixture(scope="module")
def browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrowserProcess]:
    with closing(BrowserProcess(tmp_path_factory.mktemp("browser"))) as process:
        yield process


@pytest.fixture(scope="module")
def metrics_port() -> int:
    return free_port()


@pytest.fixture(scope="module")
def member(tmp_path_factory: pytest.TempPathFactory, metrics_port: int) -> Iterator[Server]:
    """It allows only the origin `http://listed.localhost:METRICS_PORT`."""
    home: Path = tmp_path_factory.mktemp("member")
    flags = [
        f"--listen-metrics-urls=http://127.0.0.1:{metrics_port}",
        f"--cors=http://listed.localhost:{metrics_port}",
    ]
    with running("trioetcd", home, flags) as server:
        server.etcdctl("put", KEY.decode(), VALUE.decode())
        yield server


async def fetch(page: Page, url: str, **options: object) -> object:
    return await page.run(FETCH.format(json.dumps(url), json.dumps(options)))


async def by_socket(page: Page, url: str) -> str:
    return await page.run(SOCKET.format(json.dumps(url.replace("http", "ws", 1)), json.dumps(BODY)))


async def opened(browser, address: str) -> Page:
    page = await browser.open(address)
    await page.until(f"location.href === {json.dumps(address)} && document.body.innerText")
    return page


def is_intact(member: Server) -> bool:
    return VALUE.decode() in member.etcdctl("get", KEY.decode()).stdout


async def test_a_page_of_another_origin_can_neither_read_nor_delete(browser, member, metrics_port):
    async with connected(browser) as tabs:
        page = await opened(tabs, f"http://page.localhost:{metrics_port}/health")
        url = member.client_url
        assert await fetch(page, f"{url}/v3/kv/range", method="POST", body=BODY) == "failed"
        assert await fetch(page, f"{url}/metrics") == "failed"
        for policy in "origin", "no-referrer":  # with the latter, the origin is `null`
            blind = {"method": "POST", "body": BODY, "mode": "no-cors", "referrerPolicy": policy}
            await fetch(page, f"{url}/v3/kv/deleterange", **blind)
        assert await by_socket(page, f"{url}/v3/kv/deleterange") == "failed"
    assert is_intact(member)


async def test_a_page_after_dns_rebinding_learns_no_key(browser, member):
    async with open_node() as node:
        paths = list(node.web.pages)
    query = f"?key={KEY[:1].hex()}&end=00&first=1&last=9&ago=0&after=0&ids=1"
    async with connected(browser) as tabs:
        url = f"http://rebound.localhost:{member.client_port}"
        page = await opened(tabs, f"{url}/version")
        for path in "/v3/kv/range", "/v3/kv/deleterange":
            assert (await fetch(page, url + path, method="POST", body=BODY))[0] == 403
            assert await by_socket(page, url + path) == "failed"
        for path in (*paths, "/v3/kv/range", "/v3/kv/deleterange", "/v3/maintenance/snapshot"):
            _, text = await fetch(page, url + path + query)
            for secret in KEY, VALUE:
                forms = secret.decode(), secret.hex(), b64encode(secret).decode()
                assert not any(form in text for form in forms), path
    assert is_intact(member)


async def test_a_page_of_a_listed_origin_is_served(browser, member, metrics_port):
    async with connected(browser) as tabs:
        page = await opened(tabs, f"http://listed.localhost:{metrics_port}/health")
        url, as_json = f"{member.client_url}/v3/kv/range", {"content-type": "application/json"}
        _, text = await fetch(page, url, method="POST", body=BODY, headers=as_json)
        assert b64encode(VALUE).decode() in text
        assert b64encode(VALUE).decode() in await by_socket(page, url)


def response_to(port: int | None, method: str, path: str, **headers: str) -> HTTPResponse:
    with closing(HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
        connection.request(method, path, headers=headers)
        return connection.getresponse()


def status(port: int | None, method: str, path: str, **headers: str) -> int:
    return response_to(port, method, path, **headers).status


def test_the_metrics_port_and_the_peer_port_refuse_an_origin(member: Server, metrics_port: int):
    peer_port = urlsplit(member.peer_url).port
    for port, path in (metrics_port, "/metrics"), (peer_port, "/members"):
        assert status(port, "GET", path, Host="any.example") == 200
        assert status(port, "GET", path, Origin="https://page.example") == 403
    assert status(peer_port, "POST", "/raft/snapshot", Origin="https://page.example") == 403


@pytest.mark.parametrize("field", [{"User-Agent": "Mozilla/5.0"}, {"Accept-Language": "en"}])
def test_the_peer_port_refuses_a_browser_that_sends_no_origin(member: Server, field):
    """After DNS rebinding, a page's GET has no origin, and may have the fields of a member."""
    peer_port = urlsplit(member.peer_url).port
    for path in ("/members", "/version", "/raft/probing", "/raft/stream/message/1"):
        assert status(peer_port, "GET", path, **field) == 403
    assert status(peer_port, "POST", "/raft/snapshot", **field) == 403
    assert status(peer_port, "GET", "/members", **{"User-Agent": "Go-http-client/1.1"}) == 200


@pytest.mark.parametrize(
    ("flags", "expected"), [((), 403), (("--cors=https://page.example",), 200)]
)
def test_the_grpc_proxy_refuses_an_origin(member: Server, tmp_path: Path, flags, expected: int):
    with running_proxy(tmp_path, f"--endpoints={member.address}", *flags) as proxy:
        port = proxy.client_port
        response = response_to(port, "GET", "/health", Origin="https://page.example")
        assert response.status == expected
        readable_by = response.getheader("Access-Control-Allow-Origin")
        assert readable_by == ("https://page.example" if flags else None)
        target = "/debug/compacted?key=00&end=00"
        assert status(port, "GET", target) == 200
        assert status(port, "GET", target, **{"User-Agent": "Mozilla/5.0"}) == 403
