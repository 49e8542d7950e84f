"""Which requests count as those of a web page."""

import pytest

from tests.wire.hostile.peer import (
    ECHO,
    STREAM,
    EchoServer,
    attacked,
    block,
    data,
    message,
    raw,
    request_fields,
)
from trioetcd.server.config.flag import parse_origins
from trioetcd.wire.errors import Status
from trioetcd.wire.http import HTTPRequest
from trioetcd.wire.origins import KEY_LIST, KEY_PAGES, Origins

BROWSER = "Mozilla/5.0 (X11; Linux x86_64)"


def fields(**given: str) -> tuple[tuple[bytes, bytes], ...]:
    named = {"host": "etcd:2379", **given}.items()
    return tuple((name.replace("_", "-").encode(), value.encode()) for name, value in named)


@pytest.mark.parametrize(
    "given",
    [
        {},
        {"host": "any.example", "user_agent": BROWSER},
        {"origin": "http://etcd:2379"},
        {"origin": "ws://ETCD:2379", "user_agent": "Python/3.11 websockets/15.0"},
        {"origin": "etcd:2379"},
        {"origin": "https://etcd", "host": "etcd:443"},
        {"origin": "http://[::1]:2379", "host": "[::1]:2379"},
    ],
)
def test_programs_are_served(given: dict[str, str]):
    assert Origins().admits(fields(**given))


@pytest.mark.parametrize(
    "given",
    [
        {"origin": "https://page.example"},
        {"origin": "null"},
        {"origin": "http://etcd:8080"},
        {"origin": "http://etcd"},
        {"origin": "http://etcd:2379", "user_agent": BROWSER},
        {"origin": "http://etcd:2379", "user_agent": "curl/8", "accept_language": ""},
    ],
)
def test_pages_are_refused_unless_all_are_allowed(given: dict[str, str]):
    assert not Origins().admits(fields(**given))
    assert not Origins(["http://other:1"]).admits(fields(**given))
    assert Origins(["*"]).admits(fields(**given))


@pytest.mark.parametrize("flag", ["https://app.example", "http://a:1,https://App.example:443"])
def test_a_listed_origin_matches_what_a_browser_sends(flag: str):
    origins = Origins(parse_origins(flag))
    assert origins.admits(fields(origin="https://app.example", user_agent=BROWSER))
    for other in "http://app.example", "https://app.example:8443", "https://app.example.org":
        assert not origins.admits(fields(origin=other))


@pytest.mark.parametrize("path", sorted(KEY_PAGES))
def test_the_endpoints_about_keys_serve_only_the_commands(path: str):
    def status(target: str, **given: str) -> int | None:
        refusal = Origins().refusal(HTTPRequest("GET", target, fields(**given)))
        return refusal and refusal.status

    assert status(f"{path}?key=00&end=00", accept="*/*") is None
    for target in path, path.replace("/debug", "/%64ebug"), f"http://etcd{path}?key=00":
        assert status(target, user_agent=BROWSER) == status(target, accept_language="en") == 403
    assert status(path, user_agent="anything") == (403 if path == KEY_LIST else None)


@pytest.mark.parametrize("path", [ECHO, STREAM])
@pytest.mark.parametrize(("allowed", "status"), [((), Status.PERMISSION_DENIED), ("*", Status.OK)])
async def test_a_grpc_call_with_an_origin_is_refused_too(path, allowed, status, autojump_clock):
    server = EchoServer()
    server.registry.origins = Origins(allowed)
    async with attacked(server) as peer:
        await peer.hello()
        head = block(request_fields(path, (b"origin", b"https://page.example")))
        await peer.send(raw(1, 4, 1, head), data(1, message(b"x")))
        response = await peer.response(1)
    assert (response.status, bool(response.body)) == (status, status is Status.OK)
