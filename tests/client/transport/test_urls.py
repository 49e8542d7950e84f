"""A user in a URL is used, or the URL is refused; no error shows his password."""

import pytest

from tests.seams import open_node
from tests.wire.ca_files import Authority
from trioetcd import TLSSettings, errors, open_client
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.client import Retry
from trioetcd.client.errors import advise
from trioetcd.client.transport.urls import (
    User,
    address_of,
    addresses_and_user,
    is_list,
    split_user,
    without_password,
)
from trioetcd.wire.net.network import Address

PLACE = Address("h", 2379)


def read(*urls: str, user: str = "", password: str = "", tls: bool = False) -> User:
    addresses, found = addresses_and_user(
        urls, User(user, password), has_tls=tls, allow_plain=False
    )
    assert {address._replace(secure=False) for address in addresses} == {PLACE}
    return found


@pytest.mark.parametrize(
    ("urls", "user"),
    [
        (["http://h:2379"], ("", "")),
        (["http://web:secret@h:2379"], ("web", "secret")),
        (["http://web:secret@h:2379", "http://h:2379"], ("web", "secret")),
        (["web:secret@h:2379"], ("web", "secret")),
        (["http://w%40b:s%3Ae%2Fc@h:2379/"], ("w@b", "s:e/c")),
        (["http://web:s@e#c/r?t,x@h:2379"], ("web", "s@e#c/r?t,x")),
        (["https://web@h:2379"], ("web", "")),
    ],
)
def test_a_user_is_read_from_a_url(urls, user):
    assert read(*urls) == user


def test_arguments_complete_the_user_in_a_url():
    assert read("http://web@h:2379", password="secret") == ("web", "secret")
    assert read("http://web:old@h:2379", user="web", password="new") == ("web", "new")


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("unix1:2379,unix2:2379", True),
        ("unixadmin:secret@h:2379,unixadmin:secret@i:2379", True),
        ("unix:a,b", False),
        (" unixs:///run/a,b", False),
    ],
)
def test_only_the_path_of_a_socket_may_contain_a_comma(url, expected):
    assert is_list(url) is expected


def test_a_path_has_no_user():
    assert split_user("unix:///run/a@b.sock") == ("unix:///run/a@b.sock", User())
    assert address_of("unix:a@b", secure=False).path == "a@b"


@pytest.mark.parametrize(
    ("urls", "named"),
    [
        (["http://a:secret@h:2379", "http://b:secret@h:2379"], {}),
        (["http://a:secret@h:2379"], {"user": "b"}),
        (["http://a:secret@h"], {}),
        (["http://a:secret@h:2379/path"], {}),
        (["ftp://a:secret@h:2379"], {}),
        (["http://a:secret@h:port"], {}),
        (["http://a:secret@h:2379"], {"tls": True}),
        (["http://a:secret@h:2379,http://a:secret@i:2379"], {}),
        (["a:secret@h:2379,a:secret@i:2379"], {}),
        (["h:2379,http://a:secret@i:2379"], {}),
    ],
)
def test_what_cannot_be_used_is_refused_without_the_password(urls, named):
    with pytest.raises(errors.BadURL) as refused:
        read(*urls, **named)
    assert "secret" not in str(refused.value)


async def test_neither_do_calls_with_wrong_urls_show_it():
    with pytest.raises(TypeError) as refused:
        async with open_client({"http://a:secret@h:2379"}):  # type: ignore[arg-type]
            pass
    assert "secret" not in str(refused.value)
    async with open_client("http://h:2379") as client:
        with pytest.raises(ValueError, match="http://a:xxxxx@i:2379") as unknown:
            await client.maintenance.status("http://a:secret@i:2379")
    assert "secret" not in str(unknown.value)


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("http://web:s@e#c/r?t,x@h:2379", "http://web:xxxxx@h:2379"),
        ("unixuser:secret@h:2379", "unixuser:xxxxx@h:2379"),
        *((same, same) for same in ("http://web@h:2379", "h:2379", "unix:a:b@c", "unix:///a:b@c")),
    ],
)
def test_only_the_password_of_a_url_is_hidden(url, shown):
    assert without_password(url) == shown


@pytest.mark.slow
async def test_a_client_logs_in_as_the_url_says():
    async with (
        open_node(listen=["http://127.0.0.1:0"], password_worker=InlineExecutor()) as node,
        node.client() as root,
    ):
        await root.auth.add_user("root", "r")
        await root.auth.add_role("root")
        await root.auth.grant_role("root", "root")
        await root.auth.enable()
        [url] = node.client_urls
        named = url.replace("//", "//root:r@")
        async with open_client(named) as client:
            await client.put("a", "1")
            assert (await client.maintenance.status(named)).is_leader
        async with open_client(url.replace("//", "//root:wrong@")) as client:
            with pytest.raises(errors.AuthFailed):
                await client.put("a", "1")
        with pytest.raises(ValueError, match="needs a user"):
            async with open_client(url.replace("//", "//:r@")):
                pass


# -- Advice


async def note_of(url: str, **options) -> str:
    """Of the error of a read, and of a write, which is the same."""
    notes = []
    async with open_client(url, retry=Retry(1), **options) as client:
        for call in (client.get("a"), client.put("a", "1")):
            with pytest.raises(errors.EtcdError) as raised:
                await call
            notes += raised.value.__notes__
    assert len(set(notes)) == 1
    assert len(notes) == 2
    return notes[0]


async def test_an_error_says_what_may_help(tmp_path, autojump_clock):
    """Its own words stay as they are."""
    assert "is a server running" in await note_of("http://127.0.0.1:1")
    assert "is a server running" in await note_of(f"unix://{tmp_path}/none")


@pytest.mark.slow
async def test_a_client_without_a_user_gets_a_hint():
    async with open_node(password_worker=InlineExecutor()) as node, node.client() as root:
        await root.auth.add_user("root", "r")
        await root.auth.add_role("root")
        await root.auth.grant_role("root", "root")
        await root.auth.add_user("web", "w")
        await root.auth.enable()
        async with node.client() as client:
            with pytest.raises(errors.UserEmpty, match=r"^etcdserver") as error:
                await client.put("a", "1")
            assert str(error.value) == "etcdserver: user name is empty"
            assert "`user=`" in error.value.__notes__[0]
        async with node.client(user="web", password="w") as client:
            with pytest.raises(errors.PermissionDenied) as error:
                await client.put("a", "1")
            assert "'web'" in error.value.__notes__[0]


def test_permission_denied_without_a_user_has_a_hint():
    """So does etcd 3.5 refuse the watches of a client without a user."""
    error = errors.PermissionDenied()
    advise(error, "")
    assert "`user=`" in error.__notes__[0]


@pytest.mark.slow
async def test_a_scheme_that_is_not_the_servers_is_named(tmp_path):
    authority = Authority(tmp_path)
    pair = authority.issue("server")
    settings = TLSSettings(cert_file=pair.cert_file, key_file=pair.key_file)
    async with open_node(listen=["http://127.0.0.1:0"]) as node:
        assert "http://" in await note_of(node.client_urls[0].replace("http:", "https:"))
    async with open_node(listen=["https://127.0.0.1:0"], tls=settings) as node:
        [url] = node.client_urls
        assert "https://" in await note_of(url.replace("https:", "http:"))
        assert "trusted_ca_file" in await note_of(url)
