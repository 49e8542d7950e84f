"""A cluster with a root password and a plain peer port upgrades, goes back, and admits members."""

from contextlib import ExitStack

import pytest

from tests.free_port import free_port
from tests.interop.processes import Server, running
from trioetcd import blocking
from trioetcd.server.config.peer_access import PRIVATE_NETWORK

pytestmark = pytest.mark.realtime
PASSWORD = {"ETCD_ROOT_PASSWORD": "secret"}


def client_of(member: Server):
    return blocking.open_client(member.client_url, user="root", password="secret")


def founders_members(stack: ExitStack, home, host: str, variables: dict[str, str]):
    """A function that starts a member.  The first one is the only founder."""
    founders = []

    def start(kind: str, name: str) -> Server:
        port = free_port()
        url = f"http://127.0.0.1:{port}"
        founders.append(f"--founders={name}={url}")
        flags = [founders[0], "--initial-cluster=", f"--listen-peer-urls=http://{host}:{port}"]
        flags.append("--strict-reconfig-check=false")
        member = running(kind, home / name, flags, name=name, peer_url=url, environment=variables)
        return stack.enter_context(member)

    return start


def test_the_declaration_is_set_before_the_upgrade_and_stays_on_the_way_back(
    last_release, tmp_path
):
    with ExitStack() as stack:
        start = founders_members(stack, tmp_path, "0.0.0.0", PASSWORD | {PRIVATE_NETWORK: "true"})
        members = [start(last_release, name) for name in "abc"]
        for kind in ("trioetcd", last_release):
            for member in members:
                assert not any(PRIVATE_NETWORK in line for line in list(member.log))
                member.stop()
                member.kind = kind
                member.start()
                with client_of(member) as client:
                    client.put("key", "value")
        with client_of(members[0]) as client:
            assert client.get("key").version == 6


def test_a_member_with_the_root_password_joins_the_last_release_and_a_mixed_cluster(
    last_release, tmp_path
):
    with ExitStack() as stack:
        start = founders_members(stack, tmp_path, "127.0.0.1", PASSWORD)
        start(last_release, "a")
        start("trioetcd", "b")
        with client_of(start("trioetcd", "c")) as client:
            assert len(client.cluster.members()) == 3
