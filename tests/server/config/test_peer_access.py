"""A member with a root password does not start with a peer port that strangers can reach."""

import pytest

from tests.seams import open_node
from trioetcd import NodeSettings, StartError
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.cli.util.main import util
from trioetcd.server.config.peer_access import PRIVATE_NETWORK
from trioetcd.server.config.server import ServerConfig, load
from trioetcd.server.config.sources import ConfigError
from trioetcd.testing import open_cluster
from trioetcd.wire.net.memory_network import MemoryNetwork

PLAIN, SECURE = "http://0.0.0.0:2380", "https://0.0.0.0:2380"
PAIR = "--peer-cert-file=a.pem --peer-key-file=a-key.pem"
MUTUAL = f"{PAIR} --peer-trusted-ca-file=ca.pem"
DIRECTORY = "--peer-certs-dir=certs --initial-advertise-peer-urls=https://a:2380"


def configured(flags: str, password: str = "s3cret", **variables: str) -> ServerConfig:
    variables |= {"ETCD_ROOT_PASSWORD": password} if password else {}
    return load(flags.split(), variables, lambda _: f"listen-peer-urls: {PLAIN}")


@pytest.mark.parametrize(
    ("flags", "exposed"),
    [
        (f"--listen-peer-urls={PLAIN}", PLAIN),
        ("--listen-peer-urls=http://[::]:1", "http://[::]:1"),
        ("--listen-peer-urls=http://127.0.0.1:1,http://10.0.0.1:1", "http://10.0.0.1:1"),
        (f"--listen-peer-urls={SECURE} --peer-auto-tls", SECURE),
        (f"--listen-peer-urls={SECURE} {PAIR}", SECURE),
        (f"--listen-peer-urls={PLAIN} {MUTUAL} --peer-client-cert-auth", PLAIN),
        (f"--listen-peer-urls={SECURE},{PLAIN} {MUTUAL}", PLAIN),
        ("--config-file=etcd.yaml", PLAIN),
    ],
)
def test_an_open_port_is_refused_unless_its_network_is_private(flags, exposed):
    for variables in ({}, {PRIVATE_NETWORK: ""}, {PRIVATE_NETWORK: "false"}):
        with pytest.raises(ConfigError) as refusal:
            configured(flags, **variables)
        assert f"peer port at {exposed} without a certificate" in str(refusal.value)
        assert f"{PRIVATE_NETWORK}=true" in str(refusal.value)
    for word in ("true", "Yes", "1"):
        assert configured(flags, **{PRIVATE_NETWORK: word}).node.private_peer_network
    assert not configured(flags, password="").node.private_peer_network


@pytest.mark.parametrize(
    "flags",
    [
        "",
        "--listen-peer-urls=http://127.0.0.2:1,http://[::1]:1,http://localhost:2,unix://peer:1",
        "--listen-peer-urls=http://[::ffff:127.0.0.1]:1",
        "--listen-client-urls=http://0.0.0.0:1 --advertise-client-urls=http://a:1",
        f"--listen-peer-urls={SECURE} {MUTUAL}",
        f"--listen-peer-urls={SECURE},http://127.0.0.1:1 {MUTUAL}",
        f"--listen-peer-urls={SECURE} {DIRECTORY}",
    ],
)
def test_certificates_and_loopback_addresses_need_no_declaration(flags):
    config = configured(flags)
    assert config.node.root_password
    assert not config.node.private_peer_network


def test_a_declaration_that_is_neither_yes_nor_no_is_refused():
    with pytest.raises(ConfigError, match=f"{PRIVATE_NETWORK}: write true or false"):
        configured("", **{PRIVATE_NETWORK: '"true"'})
    with pytest.raises(TypeError, match="must be a bool"):
        NodeSettings(private_peer_network="false")


# -- Embedded members


async def start(url: str, **settings) -> None:
    chosen = NodeSettings(name="a", peer_urls=[url], root_password="pw", bcrypt_cost=4, **settings)
    async with (
        open_node(chosen, network=MemoryNetwork(), password_worker=InlineExecutor()) as node,
        node.client(user="root", password="pw") as client,
    ):
        await client.put("key", "value")


@pytest.mark.parametrize(
    "peers", [{"joinable": True}, {"founders": {"a": ["http://a:1"]}}, {"join": ["http://b:1"]}]
)
async def test_an_embedded_member_refuses_before_it_writes(peers, tmp_path, autojump_clock):
    with pytest.raises(StartError, match="peer port at http://a:1 without a certificate"):
        await start("http://a:1", data_dir=tmp_path / "data", **peers)
    assert not (tmp_path / "data").exists()


@pytest.fixture
def certs(tmp_path):
    for words in (["init"], ["node", "a", "--hosts=a"]):
        assert util(["certs", *words, f"--dir={tmp_path}"]) == 0
    return tmp_path


async def test_each_remedy_lets_an_embedded_member_start(certs, autojump_clock):
    await start("https://a:1", joinable=True, peer_certs_dir=certs)
    await start("http://127.0.0.1:1", joinable=True)
    await start("http://a:1", joinable=True, private_peer_network=True)


async def test_members_without_a_real_peer_port_start(autojump_clock):
    await start("http://a:1")
    async with open_cluster(settings=NodeSettings(root_password="pw", bcrypt_cost=4)) as cluster:
        assert cluster.leader is not None
