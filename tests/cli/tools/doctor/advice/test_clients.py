"""Advice on clients that are locked out or soon will be, and silence about all others."""

import datetime
from contextlib import suppress

import pytest
import trio

from tests.cli.tools.secure_member import ADDRESS, flags_of, open_site, write
from tests.wire.certificates import forge
from trioetcd.errors import EtcdError, PermissionDenied
from trioetcd.server.api.roster.rejections import LOCKED_OUT_SECONDS, RENEWAL_SECONDS
from trioetcd.wire.pb import etcdserverpb

pytestmark = pytest.mark.slow
DAY = datetime.timedelta(days=1)
QUIET = "nothing is wrong"
NO_NAME = forge.distinguished_name(forge.attribute("2.5.4.10", "json"))


@pytest.fixture
async def site(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    async with open_site() as site:
        site.patience_seconds = 1  # findings must not be waited out
        site.issue("app", site.old)
        site.issue("json", site.old, name=NO_NAME)
        yield site


async def test_a_connected_clients_certificate_is_renewed_in_time(autojump_clock, site):
    site.issue("app", site.old, begins=-360 * DAY, ends=5 * DAY)
    async with site.client("app") as client:
        await client.get("key")
        await site.expect(
            "the certificate of a connected client expires soon",
            advice=["# renew it; see", "then restart the client"],
        )
        assert "10.0.0.7" in await site.run_advised("clients")
        site.issue("app", site.old)
        await trio.sleep(5)
        await site.expect_no_finding()


@pytest.mark.parametrize(
    ("days", "left", "is_due"),
    [
        (1, 0.2, False),  # the times count from the start of the run, which may be an hour ago
        (1, 0.09, True),
        (90, 10, False),
        (90, 8, True),
        (999, 31, False),
        (999, 29, True),
    ],
)
@pytest.mark.parametrize("owner", ["app", "root", "m1"])
async def test_a_short_lived_certificate_is_due_only_in_its_last_tenth(
    autojump_clock, site, owner, days, left, is_due
):
    site.issue(owner, site.old, forge.names("m1"), begins=(left - days) * DAY, ends=left * DAY)
    async with site.client("app") as client:
        await client.get("key")
        assert ("expires" in await site.doctor()) == is_due


async def give_app_a_role(site) -> None:
    await site.enable_authentication()
    for line in (
        "role add shop",
        "role grant-permission shop readwrite shop/ --prefix",
        "role grant-permission shop readwrite spare/ --prefix",
        "user grant-role app shop",
        "user revoke-role app root",
    ):
        await site.ctl(line)


CALLS = {
    "Put": lambda client: client.put("shop/a", "value"),
    "Range": lambda client: client.get("shop/a"),
    "DeleteRange": lambda client: client.delete("shop/a"),
    "Txn": lambda client: client.create("shop/a", "value"),
}


@pytest.mark.parametrize("method", CALLS)
@pytest.mark.parametrize("login", [{}, {"user": "app", "password": "secret"}])
async def test_a_lost_permission_is_granted_again(autojump_clock, site, method, login):
    await give_app_a_role(site)
    async with site.client("app", **login) as client:
        await CALLS[method](client)
        await site.ctl("user revoke-role app shop")
        await site.expect_no_finding()
        with pytest.raises(PermissionDenied):
            await CALLS[method](client)
        await site.expect(
            "a client has lost a permission that it used",
            advice=["grant its user the role or the permission again"],
        )
        assert (
            f'user app with certificate "app" at 10.0.0.7: {method} "shop/a"' in await site.doctor()
        )
        assert "used to work" in await site.run_advised("clients")
        await site.ctl("user grant-role app shop")
        await site.expect_no_finding()
        await CALLS[method](client)


async def test_a_watch_that_is_meant_to_lose_its_permission_is_not_repeated(autojump_clock, site):
    await give_app_a_role(site)
    async with site.client("app") as client, client.watch(prefix="shop/") as watch:
        await site.ctl("role revoke-permission shop shop/ --prefix")
        with pytest.raises(PermissionDenied):
            await anext(watch)
        await site.expect("lost a permission", advice=["otherwise stop these calls"])
        assert 'Watch "shop/" to "shop0"' in await site.doctor()
        await trio.sleep(15 * 60)
        await site.expect_no_finding()


async def test_the_loss_of_the_role_root_is_reported(autojump_clock, site):
    await site.enable_authentication()
    async with site.client("app") as client:
        await client.auth.users()
        await site.ctl("user revoke-role app root")
        with pytest.raises(PermissionDenied):
            await client.auth.users()
    assert "10.0.0.7: UserList" in await site.doctor()


async def test_a_permission_that_was_never_used_is_not_lost(autojump_clock, site):
    await give_app_a_role(site)
    async with site.client("app") as client:
        await client.get("shop/a")
        await site.ctl("role revoke-permission shop spare/ --prefix")
        await site.ctl("role grant-permission shop read shop/ --prefix")
        for call in (client.get("spare/a"), client.get("other"), client.put("shop/a", "")):
            with pytest.raises(PermissionDenied):
                await call
        await site.expect_no_finding()


async def test_a_forgotten_client_is_reported_before_and_after_it_reconnects(autojump_clock, site):
    async with site.client("app") as client:
        await client.get("key")
        await site.expect_no_finding()
        site.trust(site.new)
        await site.expect(
            "a connected client would be rejected at its next connection",
            advice=["give it a valid certificate before you restart a member"],
        )
        assert "unknown authority" in await site.doctor()
    assert not await site.connects("app")
    await site.expect(
        "a client that used to work is rejected", advice=["give the client the current password"]
    )
    assert 'certificate "app" at 10.0.0.7' in await site.doctor()
    site.issue("app", site.new)
    assert await site.connects("app")
    await site.expect_no_finding()


async def test_a_revoked_client_is_reported_as_rejected(autojump_clock, site):
    issued = site.issue("app", site.old)
    assert await site.connects("app")
    write("crl.der", forge.revocation_list(site.old, issued))
    assert not await site.connects("app")
    await site.expect("a client that used to work is rejected")
    assert "revoked" in await site.doctor()


async def test_a_client_that_is_meant_to_be_rejected_is_stopped(autojump_clock, site):
    assert await site.connects("app")
    site.trust(site.new)
    assert not await site.connects("app", host="10.0.0.8")
    await site.expect("used to work", advice=["if it is meant to be rejected, stop it"])
    await trio.sleep(15 * 60)
    await site.expect_no_finding()
    assert LOCKED_OUT_SECONDS == 15 * 60


async def test_an_expired_certificate_of_the_clusters_ca_needs_no_earlier_connection(
    autojump_clock, site
):
    site.issue("foreign", None, begins=-DAY / 2, ends=-DAY / 4)
    assert not await site.connects("foreign")
    await site.expect_no_finding()
    site.issue("app", site.old, begins=-DAY / 2, ends=-DAY / 4)
    assert not await site.connects("app")
    assert "has expired" in await site.doctor()


async def test_a_client_that_lacks_the_members_new_ca_is_reported(autojump_clock, site):
    write("old.pem", site.old.pem)
    assert await site.connects("app", "old.pem")
    site.issue("m1", site.new, forge.names("m1"))
    assert not await site.connects("app", "old.pem")
    assert "10.0.0.7: it does not accept this member's certificate" in await site.doctor()
    assert await site.connects("app")
    await site.expect_no_finding()


@pytest.mark.parametrize("change", ["user passwd app --interactive=false", "user delete app"])
async def test_a_client_whose_login_has_stopped_working_is_reported(autojump_clock, site, change):
    await site.enable_authentication()
    assert await site.post("json", "auth/authenticate", name="app", password="secret") == 200
    assert (await site.terminal.run(*site.flags, *change.split(), stdin=b"new\n")).status == 0
    await site.expect_no_finding()
    assert await site.post("json", "auth/authenticate", name="app", password="secret") == 400
    assert 'user app with certificate "O=json" at 10.0.0.7' in await site.doctor()


@pytest.mark.parametrize("credential", ["password", "token"])
@pytest.mark.parametrize("certificate", ["app", "other"])
async def test_a_call_by_certificate_does_not_hide_a_login_that_fails(
    autojump_clock, site, credential, certificate
):
    """A client's probes have no token, so they act as the user that its certificate names."""
    await site.enable_authentication()
    await site.ctl("user add other --no-password")
    site.issue("other", site.old)
    login = etcdserverpb.AuthenticateRequest(name="app", password="secret")
    path, kind = "/etcdserverpb.Auth/Authenticate", etcdserverpb.AuthenticateResponse
    async with site.client(certificate) as probe:
        token = (await probe.call(path, login, kind)).token
        given = {"token": token} if credential == "token" else {"user": "app", "password": "secret"}
        async with site.client(certificate, **given) as client:
            await client.get("key")
            change = ["user", "passwd", "app", "--interactive=false"]
            assert (await site.terminal.run(*site.flags, *change, stdin=b"new\n")).status == 0
            for _ in range(2):
                await trio.sleep(RENEWAL_SECONDS)
                with pytest.raises(EtcdError):
                    await client.get("key")
    async with site.client(certificate) as probe:
        await probe.maintenance.status()
    assert f'user app with certificate "{certificate}"' in await site.doctor()
    async with site.client(certificate, user="app", password="new") as client:
        await client.get("key")
    await site.expect_no_finding()


async def test_a_typo_is_no_finding_if_only_the_certificate_has_worked(autojump_clock, site):
    await site.enable_authentication()
    async with site.client("app") as client:
        await client.get("key")
    with pytest.raises(EtcdError):
        async with site.client("app", user="app", password="typo") as client:
            await client.get("key")
    assert QUIET in await site.doctor()


async def test_a_mistyped_password_is_forgiven_at_the_next_login(autojump_clock, site):
    await site.enable_authentication()
    for password in ("secret", "typo", "secret"):
        await site.post("json", "auth/authenticate", name="app", password=password)
    await site.expect_no_finding()


async def test_a_client_whose_certificate_names_a_deleted_user_is_reported(autojump_clock, site):
    await site.enable_authentication()
    async with site.client("app") as client:
        await client.put("key", "value")
        await site.ctl("user delete app")
        with pytest.raises(EtcdError):
            await client.put("key", "value")
        assert "the user does not exist" in await site.doctor()
        await site.ctl("user add app --no-password")
        await site.ctl("user grant-role app root")
        await client.put("key", "value")
        await site.expect_no_finding()


async def test_a_client_without_a_login_is_reported_once_authentication_is_enabled(
    autojump_clock, site
):
    async with (
        site.client("json") as anonymous,
        site.client("json", user="app", password="secret") as prepared,
    ):
        for client in (anonymous, prepared):
            await client.put("key", "value")
        await site.enable_authentication()
        await prepared.put("key", "value")
        await site.expect_no_finding()
        with pytest.raises(EtcdError):
            await anonymous.put("key", "value")
        assert "it has not logged in" in await site.doctor()
    await site.expect_no_finding()


async def test_an_expired_token_is_reported_only_if_it_is_not_replaced(autojump_clock, site):
    await site.enable_authentication()
    async with site.client("json", user="app", password="secret") as client:
        for _ in range(3):
            await client.put("key", "value")
            await trio.sleep(400)
        assert "invalid auth token" in await site.ctl("clients")
        await site.expect_no_finding()
    login = etcdserverpb.AuthenticateRequest(name="app", password="secret")
    async with site.client("json") as client:
        path, kind = "/etcdserverpb.Auth/Authenticate", etcdserverpb.AuthenticateResponse
        token = (await client.call(path, login, kind)).token
    async with site.client("json", token=token) as client:
        await client.get("key")
        for pause in (400, RENEWAL_SECONDS):
            await trio.sleep(pause)
            with pytest.raises(EtcdError):
                await client.get("key")
        assert "invalid auth token" in await site.doctor()


async def test_scans_and_probes_from_the_host_of_a_client_cause_no_finding(autojump_clock, site):
    assert await site.connects("app")
    await site.post("json", "kv/range", key="aw==")
    await site.enable_authentication()
    site.issue("m1", site.old, forge.names("m1"))  # a renewal
    site.issue("scanner", None)
    write("public.pem", forge.authority("public").pem)
    for data in (b"", b"\x16\x03\x01", b"GET /health HTTP/1.1\r\n\r\n", bytes(range(256))):
        async with await site.host.connect(ADDRESS) as stream:
            with suppress(trio.BrokenResourceError):
                await stream.send_all(data)
            await trio.sleep(1)
    assert not await site.connects("")
    assert not await site.connects("scanner")
    assert not await site.connects("", "public.pem")
    assert await site.post("json", "kv/range", key="aGVhbHRo") == 400
    assert await site.post("json", "auth/authenticate", name="root", password="guess") == 400
    assert QUIET in await site.doctor()


async def test_a_ca_that_is_replaced_in_the_right_order_causes_no_finding(autojump_clock, site):
    async with site.client("app") as client:
        await client.get("key")
        site.issue("m1", site.new, forge.names("m1"))
        assert await site.connects("app")
        assert QUIET in await site.doctor()
    site.issue("app", site.new)
    async with site.client("app") as client:
        await client.get("key")
        site.trust(site.new)
        assert QUIET in await site.doctor()


async def test_a_user_without_root_gets_the_findings_without_names(autojump_clock, site):
    await site.enable_authentication()
    await site.ctl("user add guest --no-password")
    site.issue("guest", site.new, begins=-360 * DAY, ends=5 * DAY)
    assert "connected client" not in await site.doctor(*flags_of("guest"))
    site.issue("soon", site.new, begins=-360 * DAY, ends=2 * DAY)
    async with site.client("app") as forgotten, site.client("soon") as soon:
        await forgotten.get("key")
        await soon.maintenance.status()
        site.trust(site.new)
        assert not await site.connects("app")
        found = await site.doctor(*flags_of("guest"))
    assert found.count("the clients are unknown: only a user with the role root") == 3
    assert "10.0.0.7" not in found


async def test_many_clients_make_one_short_finding(autojump_clock, site):
    hosts = [f"10.0.1.{number}" for number in range(8)]
    assert await site.connects("app")
    site.trust(site.new)
    for host in hosts:
        assert not await site.connects("app", host=host)
    found = await site.doctor()
    assert (found.count("warning:"), found.count("10.0.1.")) == (1, 5)
    assert "and 3 more" in found
