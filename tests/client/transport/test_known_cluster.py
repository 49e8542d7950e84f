"""Which URLs a client learns, and which servers it admits."""

import pytest

from trioetcd.client.transport.known_cluster import NO_ID, KnownCluster
from trioetcd.wire.net.network import parse_url
from trioetcd.wire.pb.etcdserverpb import Member, MemberListResponse

OURS, OTHER = 7, 8
A, B = parse_url("http://a:1"), parse_url("http://b:1")


def listing(*urls: str, cluster_id: int = OURS, **fields) -> MemberListResponse:
    members = [Member(clientURLs=[url], **fields) for url in urls]
    return MemberListResponse(header={"cluster_id": cluster_id}, members=members)


@pytest.mark.parametrize(
    ("given", "advertised", "is_learned"),
    [
        ("http://a:1", "http://b:1", True),
        ("https://a:1", "https://b:1", True),
        ("http://a:1", "http://a:1", False),
        ("https://a:1", "http://b:1", False),
        ("http://a:1", "https://b:1", False),
        ("http://a:1", "http://localhost:1", False),
        ("http://a:1", "http://b.localhost.:1", False),
        ("http://a:1", "http://127.0.0.2:1", False),
        ("http://a:1", "http://[::1]:1", False),
        ("http://127.0.0.1:1", "http://localhost:2", True),
        ("http://127.0.0.1:1", "http://b:1", True),
        ("http://127.0.0.1:1", "http://0.0.0.0:2", False),
        ("http://127.0.0.1:1", "http://[::]:2", False),
        ("http://127.0.0.1:1", "http://:2", False),
        ("http://127.0.0.1:1", "http://b:0", False),
        ("http://127.0.0.1:1", "unix:///b", False),
        ("unix:///a", "unix:///b", True),
        ("unixs:///a", "unix:///b", False),
        ("unix:///a", "http://b:1", False),
        ("http://a:1", "no URL", False),
    ],
)
def test_which_urls_are_learned(given, advertised, is_learned):
    known = KnownCluster([parse_url(given)])
    known.note_list(listing(advertised, advertised), parse_url(given))
    assert known.learned == ((parse_url(advertised),) if is_learned else ())


@pytest.mark.parametrize(
    "response",
    [
        listing("http://b:1", isLearner=True),
        listing("http://b:1", cluster_id=OTHER),
        listing("http://b:1", cluster_id=NO_ID),
        listing("http://b:1", peerURLs=["http://localhost:2380"]),
    ],
)
def test_nothing_is_learned_of_learners_or_without_a_telling_id(response):
    known = KnownCluster([A])
    assert known.admits(A, OURS)
    known.note_list(response, A)
    assert known.learned == ()


def test_a_remote_list_keeps_a_learned_loopback_url():
    local, response = parse_url("http://localhost:1"), listing("http://localhost:2", "http://b:1")
    known = KnownCluster([local])
    known.note_list(response, local)
    known.note_list(response, B)
    assert known.learned == (parse_url("http://localhost:2"), B)


def test_only_a_given_url_that_may_be_a_proxy_is_admitted_without_an_id():
    proxy = parse_url("http://proxy:1")
    known = KnownCluster([A, proxy])
    known.note_list(listing("http://a:1", "http://b:1"), A)
    assert [known.admits(one, NO_ID) for one in (proxy, A, B)] == [True, False, False]
    assert [known.admits(one, OTHER) for one in (proxy, A, B)] == [False] * 3
    assert [known.admits(one, OURS) for one in (proxy, A, B)] == [True] * 3


@pytest.mark.parametrize("past", ["nothing", "removed", "seen as a stranger"])
def test_a_new_cluster_is_accepted_only_at_a_given_url_that_has_not_departed(past):
    known = KnownCluster([A])
    known.note_list(listing("http://a:1", "http://b:1"), A)
    assert not known.admits(B, OTHER)
    assert not known.note_unreachable()
    if past == "removed":
        known.note_list(listing("http://b:1"), B)
    assert not known.admits(A, OTHER)
    if past == "seen as a stranger":
        known.note_list(listing("http://a:1", "http://b:1"), B)
    assert known.note_unreachable() == (past == "nothing")
    assert (known.id, known.learned) == ((OTHER, ()) if past == "nothing" else (OURS, (B,)))
