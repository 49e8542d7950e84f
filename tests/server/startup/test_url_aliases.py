"""A member list and `--initial-cluster` may name the same address differently."""

from dataclasses import replace

import pytest

from tests.free_port import free_port
from trioetcd import NodeSettings, open_node
from trioetcd.server.startup.url_aliases import find_aliases
from trioetcd.wire.net.network import LookupFailed


class DNS:
    def __init__(self) -> None:
        self.asked = []

    async def look_up(self, address):
        self.asked.append(address.host)
        if address.host == "unknown":
            raise LookupFailed(None, "no such host")
        return ["::1", "127.0.0.2"] if address.host == "b" else [address.host]


@pytest.mark.parametrize(
    ("configured", "listed", "is_alias"),
    [
        ("http://b:2380", "http://127.0.0.2:2380", True),
        ("http://127.0.0.2:2380", "http://b:2380", True),
        ("http://b:2380", "http://127.0.0.3:2380", False),
        ("http://b:2380", "http://127.0.0.2:2381", False),
        ("https://b:2380", "http://127.0.0.2:2380", False),
        ("http://unknown:2380", "http://127.0.0.2:2380", False),
    ],
)
async def test_an_alias_has_the_same_scheme_address_and_port(configured, listed, is_alias):
    dns, same = DNS(), "http://a:2380"
    found = await find_aliases(dns, [same, configured], [listed, same])
    assert found.urls == ({configured: listed} if is_alias else {})
    assert found.error == ("no such host" if "unknown" in configured else "")
    assert "a" not in dns.asked


@pytest.mark.slow
@pytest.mark.realtime
async def test_a_member_that_is_added_by_ip_address_joins_and_recovers_by_name():
    by_ip = {name: (f"http://127.0.0.1:{free_port()}",) for name in "ab"}
    by_name = {name: (url.replace("127.0.0.1", "localhost"),) for name, (url,) in by_ip.items()}
    first = NodeSettings(name="a", peer_urls=by_ip["a"], joinable=True)
    second = replace(first, name="b", peer_urls=by_name["b"], initial_cluster=by_name, joins=True)
    async with open_node(first) as node, node.client() as client:
        await client.put("key", "value")
        await client.cluster.add(*by_ip["b"])
        for _ in range(2):  # it has no data directory, so it returns empty
            async with open_node(second) as added, added.client() as other:
                assert (await other.get("key")).value == b"value"
