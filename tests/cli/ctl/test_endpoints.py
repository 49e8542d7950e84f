"""Which endpoints a command asks: those that are named, or a domain's."""

from functools import partial

import pytest
from dns import asyncresolver

from tests.cli.ctl.terminal import URL, Terminal, open_terminal
from tests.wire.ca_files import Authority
from trioetcd.wire.net import dns
from trioetcd.wire.net.dns import NameNotFound, ServiceTarget
from trioetcd.wire.net.memory_network import MemoryNetwork


@pytest.fixture
def records(monkeypatch) -> dict[str, list[ServiceTarget]]:
    """What the name server knows."""
    known: dict[str, list[ServiceTarget]] = {}

    class FakeNames:
        async def services(self, name: str) -> list[ServiceTarget]:
            if name not in known:
                raise NameNotFound(None, f"lookup {name}: no such host")
            return known[name]

    monkeypatch.setattr(dns, "SystemNameService", FakeNames)
    return known


HERE = ServiceTarget("127.0.0.1", 2379)


@pytest.mark.slow
async def test_a_domains_services_are_asked(records):
    records["_etcd-client._tcp.example.com"] = [HERE]
    async with open_terminal() as terminal:
        await terminal.run("put", "a", "1")
        for flag in ("--discovery-srv=example.com", "-d=example.com"):
            done = await terminal.run(flag, "endpoint", "status", "-w", "json")
            assert done.out.startswith(f'[{{"Endpoint":"{URL}"')
        done = await terminal.run("get", "a", ETCDCTL_DISCOVERY_SRV="example.com")
        assert done == (0, "a\n1\n", "")


async def test_certificates_do_not_matter_where_an_endpoint_says_http():
    """Many have ETCDCTL_CACERT in their environment for good; as in etcdctl."""
    async with open_terminal() as terminal:
        flags = (f"--endpoints={URL}", "--cacert=/nowhere.crt")
        assert (await terminal.run(*flags, "put", "a", "1")).out == "OK\n"


async def test_a_cluster_may_be_half_way_to_tls(tmp_path):
    """Each endpoint is spoken to as it says, whichever comes first."""
    trusted = f"--cacert={Authority(tmp_path).ca_file}"
    async with open_terminal() as terminal:
        for endpoints in (f"https://127.0.0.1:1,{URL}", f"{URL},https://127.0.0.1:1"):
            done = await terminal.run(f"--endpoints={endpoints}", trusted, "put", "a", "1")
            assert done == (0, "OK\n", "")


async def test_a_services_name_may_be_longer(records):
    records["_etcd-client-blue._tcp.example.com"] = [HERE]
    async with open_terminal() as terminal:
        flags = ("--discovery-srv=example.com", "--discovery-srv-name=blue")
        assert (await terminal.run(*flags, "put", "a", "1")).out == "OK\n"


async def test_an_unknown_domain_is_reported(records):
    done = await Terminal(MemoryNetwork()).run("--discovery-srv=example.com", "get", "a")
    assert done == (
        1,
        "",
        "Error: dns lookup errors: lookup _etcd-client-ssl._tcp.example.com: no such host and "
        "lookup _etcd-client._tcp.example.com: no such host\n",
    )


async def test_secure_discovery_ignores_insecure_endpoints(records):
    records["_etcd-client._tcp.example.com"] = [HERE]
    flags = ("--discovery-srv=example.com", "--insecure-discovery=false")
    async with open_terminal() as terminal:
        done = await terminal.run(*flags, "get", "a")
    assert done == (
        2,
        "",
        f'ignoring discovered insecure endpoint "{URL}"\n'
        "Error: etcdclient: no available endpoints\n",
    )


@pytest.mark.slow
async def test_a_comma_too_many_is_no_endpoint():
    """`etcdctl member list | awk … | paste -sd,` leaves some."""
    async with open_terminal() as terminal:
        await terminal.run("put", "a", "1")
        assert (await terminal.run("--endpoints", f",{URL},", "get", "a")).out == "a\n1\n"
        assert (await terminal.run("--endpoints", ",", "get", "a")).status == 2


@pytest.mark.parametrize(
    "typed",
    [
        *("[127.0.0.1]:2379", "http://[127.0.0.1]:2379", f"{URL}/v3/kv?a=b#c", f"{URL}/"),
        *(f'"{URL}"', f"'{URL}'", f'"{URL}", "127.0.0.1:2379"', f'"{URL},{URL}"'),
    ],
)
async def test_brackets_quotes_and_paths_in_endpoints_are_ignored(typed: str):
    async with open_terminal() as terminal:
        assert await terminal.run("--endpoints", typed, "put", "a", "1") == (0, "OK\n", "")
        assert (await terminal.run("actors", ETCDCTL_ENDPOINTS=typed)).status == 0


@pytest.mark.parametrize("contents", ["", "search example.com\n", "nameserver nonsense\n"])
async def test_discovery_without_a_name_server_is_one_error(contents, tmp_path, monkeypatch):
    (tmp_path / "resolv.conf").write_text(contents)
    resolver = partial(asyncresolver.Resolver, str(tmp_path / "resolv.conf"))
    monkeypatch.setattr(asyncresolver, "Resolver", resolver)
    done = await Terminal(MemoryNetwork()).run("--discovery-srv=example.com", "get", "a")
    assert done.status == 1
    assert "no usable DNS server in /etc/resolv.conf" in done.err
