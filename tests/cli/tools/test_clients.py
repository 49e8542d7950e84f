"""`ctl clients` lists who is connected and who was rejected, whatever strangers send."""

import json
from contextlib import AsyncExitStack

import pytest
import trio

from tests.cli.ctl.terminal import open_terminal, say
from tests.cli.tools.secure_member import flags_of, open_site, tls_of
from tests.wire.certificates import forge
from trioetcd.cli.ctl.member_http import get_page
from trioetcd.cli.tools.monitor.clients import CANNOT_LIST
from trioetcd.errors import PermissionDenied
from trioetcd.server.api.roster import rejections, report
from trioetcd.wire.net.network import parse_url
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.tls.factory import ClientTLS
from trioetcd.wire.tls.presented import MAX_NAME_CHARACTERS

pytestmark = pytest.mark.slow
YEAR_1 = forge.tagged(0x18, b"00010101000000Z")
UNSAFE = "\x1b[2J\r\n\u202e"


@pytest.fixture
async def site(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    async with open_site() as site:
        yield site


def at_host(rows: list[dict]) -> list[dict]:
    return [row for row in rows if row["address"].startswith("10.0.0.")]


async def test_a_connected_client_is_listed_with_its_user_address_and_certificate(
    autojump_clock, site
):
    await site.enable_authentication()
    issued = site.issue("shop", site.old, ends=forge.tagged(0x17, b"491231000000Z"))
    async with site.client("shop", user="app", password="secret") as client:
        await client.put("key", "value")
        assert at_host((await site.listing())["connected"]) == [
            {
                "user": "app",
                "address": "10.0.0.7:4100",
                "connections": 1,
                "problem": "",
                "certificate": {
                    "subject": "shop",
                    "issuer": "ca",
                    "issuer_key": b"o".hex(),
                    "serial": f"{issued.serial:x}",
                    "expires": "2049-12-31T00:00:00Z",
                },
            }
        ]
        [line] = (one for one in (await site.ctl("clients")).splitlines() if "shop" in one)
        assert " ".join(line.split()) == (
            "m1 app 10.0.0.7:4100 shop ca (key 6f) 2049-12-31T00:00:00Z 1 -"
        )
    await trio.sleep(1)
    assert at_host((await site.listing())["connected"]) == []


async def test_connections_are_counted_together_and_those_in_trouble_always_fit(
    autojump_clock, site, monkeypatch
):
    site.issue("app", site.new)
    site.issue("forgotten", site.old)
    async with AsyncExitStack() as stack:
        for name in ("app", "app", "forgotten"):
            await (await stack.enter_async_context(site.client(name))).get("key")
        rows = at_host((await site.listing())["connected"])
        assert {row["address"]: row["connections"] for row in rows} == {
            "10.0.0.7": 2,
            "10.0.0.7:4100": 1,
        }
        site.trust(site.new)
        monkeypatch.setattr(report, "MAX_LISTED", 1)
        listing = await site.listing()
        assert [row["certificate"]["subject"] for row in listing["connected"]] == ["forgotten"]
        assert listing["omitted"] == 2
        assert "m1: 3 connected (2 are not listed)" in await site.ctl("clients")


async def test_rejections_are_listed_with_their_reason_and_period(autojump_clock, site):
    await site.enable_authentication()
    await site.ctl("user add guest --no-password")
    site.issue("json", site.old, name=forge.distinguished_name(forge.attribute("2.5.4.10", "j")))
    for name, ca in [("foreign", None), ("guest", site.old), ("nobody", site.old)]:
        site.issue(name, ca)
    assert not any([await site.connects(name) for name in ("", "foreign", "foreign")])
    assert await site.post("guest", "kv/range", key="aw==") == 400
    assert await site.post("json", "kv/range", key="aw==") == 400
    assert await site.post("json", "kv/range", "stale.1", key="aw==") == 401
    assert await site.post("json", "auth/authenticate", name="app", password="typo") == 400
    for name in ("guest", "nobody"):
        async with site.client(name) as client:
            with pytest.raises(PermissionDenied):
                await client.put("key", "value")
    await trio.sleep(120)
    rows = (await site.listing())["rejected"][::-1]
    expected = [
        ("", 1, "didn't provide a certificate"),
        ("", 2, "signed by unknown authority"),
        ("", 1, "--no-common-name"),
        ("", 1, "user name is empty"),
        ("", 1, "invalid auth token"),
        ("app", 1, "invalid user ID or password"),
        ("guest", 1, "permission denied"),
        ("nobody", 1, "the user does not exist"),
    ]
    for row, (user, times, words) in zip(rows, expected, strict=True):
        assert (row["user"], row["times"], row["address"]) == (user, times, "10.0.0.7")
        assert words in row["reason"]
    assert "8 rejected; rejections cover the last 2m" in await site.ctl("clients")
    assert "nothing is wrong" in await site.doctor()
    await trio.sleep(rejections.KEPT_SECONDS)
    assert "0 rejected; rejections cover the last 1h0m0s" in await site.ctl("clients")


async def test_a_refused_call_is_named(autojump_clock, site):
    await site.enable_authentication()
    await site.ctl("user add guest --no-password")
    site.issue("guest", site.old)
    async with site.client("guest") as client:
        for call in (client.put("a", "secret"), client.get(b"\xff" * 999), client.auth.users()):
            with pytest.raises(PermissionDenied):
                await call
    users, get, put = (row["call"] for row in (await site.listing())["rejected"])
    assert (users, get[:11], put) == ("UserList", 'Range "\\xff', 'Put "a"')
    assert len(get) < MAX_NAME_CHARACTERS + 10
    assert 'permission denied (Put "a")' in await site.ctl("clients")


@pytest.mark.parametrize("name", ["app", "nobody"])
async def test_probes_are_not_listed(autojump_clock, site, name):
    await site.enable_authentication()
    for line in ("role add r", "role grant-permission r read a", "user grant-role app r"):
        await site.ctl(line)
    await site.ctl("user revoke-role app root")
    site.issue(name, site.old)
    async with (
        site.client(name, user="app", password="secret", sync_endpoints=True) as client,
        client.watch("a"),
    ):
        await trio.sleep(60)
    checked = await site.terminal.run(*flags_of(name), "endpoint", "health")
    assert "is healthy" in checked.out + checked.err
    assert (await site.listing())["rejected"] == []


@pytest.mark.parametrize("shape", ["simple", "json"])
async def test_what_strangers_send_is_harmless_and_short(autojump_clock, site, shape):
    await site.enable_authentication()
    site.issue("json", site.old, name=forge.distinguished_name(forge.attribute("2.5.4.10", UNSAFE)))
    await site.post("json", "auth/authenticate", name=UNSAFE + "u" * 100_000, password="")
    for name in (UNSAFE + "s" * 500, "s" * 5000):
        site.issue("foreign", None, name=name, serial=1 << 20_000, ends=YEAR_1)
        assert not await site.connects("foreign")
    shown = await site.ctl(f"clients -w {shape}")
    assert set(shown).isdisjoint("\x1b\r\u202e")
    assert len(shown.splitlines()) == (1 if shape == "json" else 11)
    assert len(shown) < 5000
    for letter in "us":
        assert letter * (MAX_NAME_CHARACTERS - len(UNSAFE) - 1) + "…" in shown
    assert "(unreadable)" in shown


async def test_the_table_of_rejections_is_bounded(autojump_clock, site, monkeypatch):
    monkeypatch.setattr(rejections, "MAX_REJECTIONS", 3)
    for number in range(5):
        await site.connects("", host=f"10.0.0.{number}")
        await trio.sleep(60)
    assert "3 rejected; rejections cover the last 4m" in await site.ctl("clients")


async def test_only_root_may_list_clients_and_the_metrics_name_none(autojump_clock, site):
    await site.enable_authentication()
    await site.ctl("user add guest --no-password")
    site.issue("guest", site.new)
    site.issue("forgotten", site.old)
    async with site.client("forgotten", user="app", password="secret") as client:
        await client.get("key")
        site.trust(site.new)
        assert not await site.connects("forgotten")
        refused = await site.terminal.run(*flags_of("guest"), "clients")
        assert (refused.status, refused.out) == (1, "")
        assert "role root" in refused.err
        tls, address = ClientTLS(tls_of("guest"), NullLog()), parse_url("https://m1:2379")
        metrics = (await get_page(site.network, address, tls, "/metrics", [])).text
    for name in ("locked_out", "with_invalid_certificate"):
        assert f"\ntrioetcd_clients_{name} 1\n" in metrics
    assert "\ntrioetcd_client_certificate_expiry_timestamp_seconds " in metrics
    assert not any(word in metrics for word in ("forgotten", "guest", '"app"', "10.0.0.7"))


async def test_a_member_without_the_method_is_unknown(autojump_clock, site):
    del site.node.registry.methods[b"/monitorpb.Monitor/Clients"]
    shown = await site.terminal.run(*site.flags, "clients")
    assert (shown.status, shown.out) == (1, f"m1: its clients are unknown: {CANNOT_LIST}\n")
    shown = await site.terminal.run(*site.flags, "clients", "-w=json")
    assert json.loads(shown.out) == [{"member": "m1", "error": CANNOT_LIST}]


async def test_a_client_without_tls_or_a_login_is_listed_by_its_address(autojump_clock):
    async with open_terminal() as terminal:
        [listing] = json.loads(await say(terminal, "clients", "-w=json"))
    [own] = listing["connected"]
    assert (own["user"], own["certificate"], bool(own["address"])) == ("", None, True)
