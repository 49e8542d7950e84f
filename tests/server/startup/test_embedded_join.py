"""Embedded nodes that join each other."""

import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from tests.free_port import free_port
from tests.seams import open_node
from trioetcd import NoAnswer, NodeSettings, StartError, TLSSettings, open_client
from trioetcd.client import Retry
from trioetcd.server.config.server import load
from trioetcd.server.config.sources import ConfigError
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.support.tasks import background_tasks


def settings(name: str, **more) -> NodeSettings:
    return NodeSettings(name=name, peer_urls=(f"http://127.0.0.1:{free_port()}",), **more)


@pytest.mark.slow
async def test_a_node_that_has_joined_votes_and_has_the_data():
    async with open_node(settings("a", joinable=True), listen=["http://127.0.0.1:0"]) as first:
        async with first.client() as client:
            await client.put("greeting", "hello")
        second = settings("b", join=first.client_urls)
        async with open_node(second) as node, node.client() as client:
            assert await client.text("greeting") == "hello"
            assert [one.is_learner for one in await client.cluster.members()] == [False, False]
            with pytest.raises(ValueError, match="learner=True"):
                await client.cluster.add("http://c:2380", auto_promote=True)


def test_a_single_url_to_join_is_not_taken_for_its_characters():
    with pytest.raises(TypeError, match="must be a tuple"):
        NodeSettings(join="http://a:2379")


@pytest.mark.parametrize(
    "given",
    [
        {"peer_urls": "http://a:1"},
        {"client_urls": "http://a:1"},
        {"initial_cluster": {"a": "a:1"}},
        {"founders": {"a": "a:1"}},
    ],
)
def test_neither_is_any_other_single_url(given):
    with pytest.raises(TypeError, match=f"{next(iter(given))}.* must be a tuple"):
        NodeSettings(**given)


def test_paths_may_be_texts():
    given = NodeSettings(data_dir="x", wal_dir=Path("y"))
    assert (replace(given, name="b").data_dir, given.wal_dir) == (Path("x"), Path("y"))
    assert NodeSettings().data_dir is None
    with pytest.raises(ValueError, match="data_dir is empty"):
        NodeSettings(data_dir="")


@pytest.mark.slow
async def test_joining_a_node_that_is_not_joinable_names_the_setting(autojump_clock):
    network = MemoryNetwork()
    alone = NodeSettings(name="a", peer_urls=("http://a:2380",))
    joining = NodeSettings(name="b", peer_urls=("http://b:2380",), join=("http://a:2379",))
    async with open_node(alone, listen=["http://a:2379"], network=network.host("a")):
        with pytest.raises(StartError, match="opened as joinable"):
            await open_node(joining, network=network.host("b")).__aenter__()


@pytest.fixture
def certs(tmp_path):
    for words in ("init", "node a --hosts 127.0.0.1", "node b --hosts 127.0.0.1", "client app"):
        command = [sys.executable, "-m", "trioetcd", "util", "certs", *words.split()]
        subprocess.run(command, cwd=tmp_path, check=True, capture_output=True)
    return tmp_path / "certs"


@pytest.mark.slow
async def test_one_setting_gives_mutual_tls(certs):
    urls = {name: (f"https://127.0.0.1:{free_port()}",) for name in "ab"}
    founders = {"a": urls["a"]}

    async def member(name, task_status=trio.TASK_STATUS_IGNORED):
        async with open_node(
            NodeSettings(name=name, peer_urls=urls[name], founders=founders, peer_certs_dir=certs)
        ):
            task_status.started()
            await trio.sleep_forever()

    async with background_tasks(lambda: member("a")) as nursery:
        await nursery.start(member, "b")
        anonymous = TLSSettings(trusted_ca_file=str(certs / "ca.pem"))

        async def list_members(tls):
            async with open_client(*urls["a"], tls=tls, retry=Retry(rounds=1)) as client:
                return await client.cluster.members()

        def of(name):
            return replace(
                anonymous, cert_file=certs / f"{name}.pem", key_file=certs / f"{name}-key.pem"
            )

        assert len(await list_members(of("b"))) == 2
        for no_member in (anonymous, of("app")):
            with pytest.raises(NoAnswer):
                await list_members(no_member)
    for name, url, message in (("a", "http", "would be unencrypted"), ("c", "https", r"c\.pem")):
        wrong = NodeSettings(name=name, peer_urls=(f"{url}://127.0.0.1:1",), peer_certs_dir=certs)
        with pytest.raises(StartError, match=message):
            await open_node(wrong).__aenter__()


def test_the_flag_names_the_same_files():
    urls = [f"--{flag}-peer-urls=https://127.0.0.1:1" for flag in ("listen", "initial-advertise")]
    tls = load(["--name=a", "--peer-certs-dir=d", *urls], {}, str).listen.peer_tls
    assert (tls.cert_file, tls.key_file, tls.trusted_ca_file) == (
        "d/a.pem",
        "d/a-key.pem",
        "d/ca.pem",
    )
    assert tls.requires_host
    with pytest.raises(ConfigError, match="would be unencrypted"):
        load(["--peer-certs-dir=d"], {}, str)


@pytest.mark.parametrize(
    "other",
    ["--initial-cluster=a=http://a:1", "--initial-cluster-state=existing", "--discovery-srv=a"],
)
def test_the_founders_exclude_other_ways_to_begin(other):
    assert load(["--founders=a=http://a:1"], {}, str).node.founders == {"a": ("http://a:1",)}
    with pytest.raises(ConfigError, match="--founders replaces"):
        load(["--founders=a=http://a:1", other], {}, str)


@pytest.mark.parametrize(
    ("name", "url", "message"),
    [
        ("a", "http://b:1", "correct its name or its peer URLs"),
        ("b", "http://a:1", "correct its name or its peer URLs"),
        ("b", "https://b:1", "needs certificates"),
        ("b", "b", "URL"),
    ],
)
async def test_a_name_or_address_that_does_not_fit_is_refused(name, url, message):
    wrong = NodeSettings(name=name, peer_urls=(url,), founders={"a": ("http://a:1",)})
    with pytest.raises(StartError, match=message):
        await open_node(wrong, network=MemoryNetwork()).__aenter__()
