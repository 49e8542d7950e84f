"""Mistakes of programs: each is said at once, and none does something else than it seems to."""

import subprocess
import sys
from dataclasses import replace

import pytest

from tests.client.conftest import CHANNELS
from tests.seams import open_node
from tests.wire.ca_files import Authority
from trioetcd import NodeSettings, StartError, TLSSettings, open_client
from trioetcd.client import key, put
from trioetcd.wire.errors import BadURL


@pytest.fixture(params=CHANNELS)
async def client(request):
    async with open_node() as node, request.param(node) as opened:
        yield opened


@pytest.mark.slow
async def test_a_value_that_is_missing_is_not_an_empty_one(client):
    await client.put("a", "1")
    with pytest.raises(TypeError, match="bytes or text, not NoneType"):
        await client.put("a", None)
    with pytest.raises(TypeError, match="bytes or text, not int"):
        await client.txn(then=[put(5, "a")])
    with pytest.raises(TypeError, match="bytes or text, not NoneType"):
        await client.get_prefix(None)
    assert (await client.get("a")).text == "1"


async def test_a_members_urls_are_no_list(client):
    [member] = await client.cluster.members()
    with pytest.raises(TypeError, match="each URL is an argument of its own"):
        await client.cluster.add(["http://127.0.0.1:1"])
    with pytest.raises(TypeError, match="each URL is an argument of its own"):
        await client.cluster.update(member.id, ["http://127.0.0.1:1"])
    assert await client.cluster.members() == [member]


async def test_conditions_that_are_joined_are_refused(client):
    """`and` would leave the last one alone."""
    with pytest.raises(TypeError, match="one by one"):
        await client.txn(when=[key("a").value == "1" and key("b").value == "2"])
    with pytest.raises(TypeError, match="one by one"):
        await client.txn(when=[0 < key("a").version < 5])


async def test_what_is_no_condition_is_named(client):
    with pytest.raises(TypeError, match=r"key\(…\)\.value == …, not False"):
        await client.txn(when=[key("a") == "1"])


async def test_what_comes_in_a_list_says_so(client):
    """A condition and an operation look like a sequence, and like nothing, to what takes them."""
    with pytest.raises(TypeError, match="conditions come in a list"):
        await client.txn(when=key("a").value == "1")
    with pytest.raises(TypeError, match="operations come in a list"):
        await client.txn(then=put("a", "1"))
    with pytest.raises(TypeError, match=r"made by trioetcd\.client\.put.*, not 5"):
        await client.txn(otherwise=[5])
    assert len((await client.txn(then=(put(name, "1") for name in "ab"))).results) == 2


@pytest.mark.quick(2)
@pytest.mark.parametrize("ttl", [0, -1, 0.5, "10"])
async def test_a_block_needs_a_lease_that_lasts(client, ttl):
    """A server would take no time for its own least, and the program would never know."""
    with pytest.raises(ValueError, match="1 or more"):
        async with client.lease(ttl):
            pass
    with pytest.raises(ValueError, match="1 or more"):
        async with client.lock("a", ttl=ttl):
            pass


async def test_a_prefix_has_no_end(client):
    with pytest.raises(ValueError, match="no `end`"):
        client.watch(prefix="a", end="b")


async def test_access_is_one_of_three(client):
    with pytest.raises(ValueError, match="read, write, readwrite, not 'rw'"):
        await client.auth.grant("role", "a", access="rw")


async def test_an_isolation_that_does_not_exist_is_refused(client):
    async def work(stm) -> None:
        stm.put("a", "1")

    with pytest.raises(ValueError, match="serializabel"):
        await client.stm(work, isolation="serializabel")


async def test_a_password_needs_a_user():
    with pytest.raises(ValueError, match="needs a user"):
        async with open_client("http://127.0.0.1:1", password="secret"):
            pass


async def test_a_client_with_tls_rejects_plain_urls():
    with pytest.raises(BadURL, match="is plain text, in spite of"):
        async with open_client("https://127.0.0.1:1", "http://127.0.0.1:1", tls=TLSSettings()):
            pass
    async with open_client("unix:///nowhere", "127.0.0.1:1", tls=TLSSettings()):
        pass


async def test_nor_is_anybody_answered_so(tmp_path):
    pair = Authority(tmp_path).issue("server", hosts=["127.0.0.1"])
    tls = TLSSettings(cert_file=pair.cert_file, key_file=pair.key_file)
    with pytest.raises(StartError, match="none of the listen URLs uses https"):
        async with open_node(listen=["http://127.0.0.1:0"], tls=tls):
            pass


async def test_a_demand_for_certificates_that_keeps_no_client_out_is_refused(tmp_path):
    pair = Authority(tmp_path).issue("server")
    tls = TLSSettings(cert_file=pair.cert_file, key_file=pair.key_file)
    demanding = NodeSettings(client_cert_auth=True)
    for settings, scheme, given in [
        (demanding, "http", None),
        (demanding, "https", tls),
        (NodeSettings(), "https", replace(tls, client_cert_auth=True)),
    ]:
        with pytest.raises(StartError, match="`trusted_ca_file`"):
            async with open_node(settings, listen=[f"{scheme}://127.0.0.1:0"], tls=given):
                pass


async def test_urls_in_one_text_are_refused_with_the_way_to_give_them():
    """As they stand in ETCDCTL_ENDPOINTS."""
    with pytest.raises(BadURL, match=r"open_client\(\*'a:1,b:2'.split\(','\)\)"):
        async with open_client("a:1,b:2"):
            pass


async def test_one_url_to_listen_at_is_no_list():
    with pytest.raises(TypeError, match=r"\['http://127.0.0.1:0'\]"):
        async with open_node(listen="http://127.0.0.1:0"):
            pass


@pytest.mark.slow
def test_a_program_may_have_modules_named_as_our_folders(tmp_path):
    """The embedded node and the client run beside a program's own `actors.py` and `wire/`."""
    (tmp_path / "actors.py").write_text("MINE = 1\n")
    (tmp_path / "wire").mkdir()
    (tmp_path / "wire" / "__init__.py").write_text("MINE = 2\n")
    (tmp_path / "program.py").write_text(
        "import actors, trio, trioetcd, wire\n"
        "async def main():\n"
        "    async with trioetcd.open_node() as node, node.client() as client:\n"
        "        await client.put('a', 'b')\n"
        "        print(await client.text('a'), actors.MINE, wire.MINE)\n"
        "trio.run(main)\n"
    )
    done = subprocess.run(
        [sys.executable, tmp_path / "program.py"], capture_output=True, text=True, timeout=60
    )
    assert (done.stdout, done.stderr) == ("b 1 2\n", "")


async def test_a_url_without_a_host_is_shown_as_it_was_given():
    with pytest.raises(BadURL, match=r'have the form "host:port": http:$'):
        async with open_client("http://"):
            pass
