"""`--initial-cluster`: parsing and validation."""

import pytest

from trioetcd.actors.cluster.initial_cluster import (
    BadInitialCluster,
    check_bootstrap,
    check_initial_members,
    format_initial_cluster,
    parse_initial_cluster,
)
from trioetcd.wire.errors import BadURL


def test_a_name_may_come_several_times():
    cluster = parse_initial_cluster("b=http://2:1,,a=http://3:1,a=http://1:1")
    assert cluster == {"a": ("http://1:1", "http://3:1"), "b": ("http://2:1",)}
    assert format_initial_cluster(cluster) == "a=http://1:1,a=http://3:1,b=http://2:1"
    assert parse_initial_cluster("") == {}


@pytest.mark.parametrize("text", ["a", "a=", "a=ftp://x:1", "a=http://x", "=127.0.0.1:1"])
def test_every_name_needs_a_url(text: str):
    with pytest.raises(BadURL):
        parse_initial_cluster(text)


@pytest.mark.parametrize(
    ("text", "advertised", "words"),
    [
        (
            "b=http://b:1",
            ["http://a:1"],
            'couldn\'t find local name "a" in the initial cluster configuration',
        ),
        (
            "a=http://a:1,a=http://a:2",
            ["http://a:1"],
            "--initial-cluster has a=http://a:2 but missing from "
            "--initial-advertise-peer-urls=http://a:1",
        ),
        (
            "a=http://a:1",
            ["http://a:2", "http://a:1"],
            "--initial-advertise-peer-urls has http://a:2 but missing from "
            "--initial-cluster=a=http://a:1,a=http://a:2",
        ),
        (
            "b=http://a:1,a=http://a:1",
            ["http://a:1"],
            "initial cluster a=http://a:1,b=http://a:1 has duplicate url",
        ),
    ],
)
def test_invalid_initial_clusters_are_refused(text: str, advertised: list[str], words: str):
    with pytest.raises(BadInitialCluster) as caught:
        check_bootstrap(parse_initial_cluster(text), "a", advertised)
    assert str(caught.value) == words


def test_a_joining_member_need_not_repeat_its_advertised_urls():
    cluster = parse_initial_cluster("a=http://a:1,b=http://b:1")
    check_bootstrap(cluster, "a", ["http://a:1"])
    check_initial_members(cluster, "b")
    with pytest.raises(BadInitialCluster, match="couldn't find local name"):
        check_initial_members(cluster, "c")


@pytest.mark.parametrize(
    ("listed", "advertised"),
    [
        ("http://[::1]:1", "http://[0:0:0:0:0:0:0:01]:1"),
        ("http://[2001:DB8::A]:1", "http://[2001:db8:0::a]:1"),
        ("http://[::ffff:10.0.0.1]:1", "http://10.0.0.1:01"),
        ("http://Infra1:1", "http://infra1:1"),
    ],
)
def test_spellings_of_one_address_are_equal_without_a_lookup(listed: str, advertised: str):
    check_bootstrap({"a": (listed,)}, "a", [advertised], resolve=pytest.fail)
    with pytest.raises(BadInitialCluster, match="duplicate url"):
        check_initial_members({"a": (listed,), "b": (advertised,)}, "a")


def test_a_host_name_equals_its_address():
    def resolve(host: str) -> str:
        return {"infra1": "10.0.0.1"}.get(host, host)

    cluster = {"a": ("http://infra1:1",)}
    check_bootstrap(cluster, "a", ["http://10.0.0.1:1"], resolve)
    for other in ("http://10.0.0.2:1", "http://10.0.0.1:2", "https://10.0.0.1:1", "http://b:1"):
        with pytest.raises(BadInitialCluster, match="missing from"):
            check_bootstrap(cluster, "a", [other], resolve)
