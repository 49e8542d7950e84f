"""A command logs in once at each endpoint, and again only if its token is refused."""

import json
from contextlib import AsyncExitStack
from http import HTTPStatus

import pytest
import trio

from tests.cli.ctl.terminal import URL, Terminal, open_terminal
from tests.cli.ctl.users import ROOT, enable_users
from tests.interop.processes import etcd_process
from tests.seams import open_client
from trioetcd.cli.console import Console
from trioetcd.cli.ctl.flags import GLOBAL
from trioetcd.cli.ctl.member_http import fetch_as_root
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.pflag import parse_flags
from trioetcd.cli.tools.monitor.client_stats import PATH
from trioetcd.client.transport.credentials import AUTHENTICATE
from trioetcd.client.transport.endpoints import Endpoints
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.tasks import background_tasks

pytestmark = pytest.mark.slow
TOKEN_SECONDS = 300  # the default of --auth-token-ttl


@pytest.fixture
def logins(monkeypatch) -> list[bytes]:
    async def counting(self, path, request, *given, **how):
        if path == AUTHENTICATE:
            found.append(request)
        return await call(self, path, request, *given, **how)

    found, call = [], Endpoints.call
    monkeypatch.setattr(Endpoints, "call", counting)
    return found


async def refresh(terminal: Terminal) -> dict:
    """Wait for three more outputs of `top`, and return the last."""
    before = len(terminal.out.getvalue().splitlines())
    while len(lines := terminal.out.getvalue().splitlines()) < before + 3:  # noqa: ASYNC110
        await trio.sleep(1)
    return json.loads(lines[-1])


@pytest.mark.parametrize("user", ["root", "ann"])
async def test_top_logs_in_once_and_again_for_a_lost_token(user, logins, autojump_clock):
    words = "top", "--clients", "-w", "json", f"--user={user}:secret"
    async with open_terminal() as terminal, terminal.client() as client:
        await enable_users(client, {"ann": ["ann/"]})
        async with (
            open_client(URL, network=terminal.network, user="root", password="secret") as root,
            background_tasks(lambda: terminal.run(*words)),
        ):
            await refresh(terminal)
            assert len(logins) == 1
            await root.put("key", "")
            logins.clear()
            await root.auth.change_password(user, "secret")  # which ends the user's tokens
            shown = await refresh(terminal)
            assert len(logins) == 1
    assert shown["members"][0]["role"] == "leader"
    assert bool(shown["clients"]) == (user == "root")


@pytest.mark.realtime
@pytest.mark.parametrize("kind", ["3.4", "3.5"])
async def test_the_tokens_of_one_cluster_do_not_reach_another(kind, tmp_path):
    """etcd holds a call until it has applied the index that is in the call's token."""
    flags = ["--bcrypt-cost=4"]
    async with (
        etcd_process(kind, tmp_path / "older", flags) as older,
        etcd_process(kind, tmp_path / "newer", flags) as newer,
    ):
        for etcd, puts in (older, 50), (newer, 0):
            async with open_client(etcd.client_url) as client:
                for _ in range(puts):
                    await client.put("key", "")
                await enable_users(client, {})
        endpoints = f"--endpoints={older.client_url},{newer.client_url}"
        done = await Terminal(None).run("defrag", ROOT, endpoints)
    assert done.status == 0, done


def session_of(url: str, clients: AsyncExitStack, network=None) -> Session:
    return Session(parse_flags(GLOBAL, [ROOT]), Console(), (url,), clients, network)


async def test_a_token_that_has_expired_is_renewed_for_http(logins, autojump_clock):
    async with open_terminal() as terminal, terminal.client() as client, AsyncExitStack() as stack:
        await enable_users(client, {})
        session = session_of(URL, stack, terminal.network)
        for count in (1, 2):
            for _ in range(3):
                assert (await fetch_as_root(session, URL, PATH)).status == HTTPStatus.OK
            assert len(logins) == count
            await trio.sleep(TOKEN_SECONDS + 10)


@pytest.mark.realtime
@pytest.mark.parametrize("kind", ["3.4", "3.5"])
@pytest.mark.parametrize("method", ["Defragment", "HashKV"])
async def test_a_lost_token_is_renewed_for_etcds_maintenance_calls(kind, method, tmp_path):
    request = getattr(etcdserverpb, f"{method}Request")()
    response = getattr(etcdserverpb, f"{method}Response")
    async with etcd_process(kind, tmp_path, ["--bcrypt-cost=4"]) as etcd, AsyncExitStack() as stack:
        url = etcd.client_url
        await enable_users(await stack.enter_async_context(open_client(url)), {})
        root = await stack.enter_async_context(open_client(url, user="root", password="secret"))
        session = session_of(url, stack)
        for _ in range(2):
            answer = session.call_at(url, f"/etcdserverpb.Maintenance/{method}", request, response)
            assert isinstance(await answer, response)
            await root.auth.change_password("root", "secret")
