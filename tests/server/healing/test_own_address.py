"""What a member remembers of the peer URLs that `member update` has taken from it."""

import pytest

from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.membership import Membership
from trioetcd.server.healing.identity import Identity
from trioetcd.server.healing.own_address import MAX_FORMER_URLS, OwnAddress

OLD, NEW, DEFAULT = "http://old:2380", "http://new:2380", "http://localhost:2380"


def run(identity: Identity, advertised: str, *listed: str) -> OwnAddress:
    """Start a process that finds itself listed at the first URL, and is updated to the others."""
    membership = Membership(None, 1)
    membership.members[1] = Member(1, listed[:1])
    address = OwnAddress(identity, membership, (advertised,), (advertised,))
    address.note_entry()
    for url in listed[1:]:
        membership.members[1] = Member(1, (url,))
        address.note_members()
    return address


@pytest.mark.parametrize(
    ("advertised", "listed", "former"),
    [
        (OLD, [OLD], ()),
        (DEFAULT, [OLD], ()),
        (OLD, [OLD, NEW], (OLD,)),
        (DEFAULT, [OLD, NEW], (OLD,)),
        (NEW, [OLD, NEW], ()),
        (OLD, [OLD, NEW, OLD], ()),
        (DEFAULT, [OLD, OLD.replace("http", "https")], ()),
    ],
)
def test_a_url_is_a_former_one_only_if_the_member_has_moved_on_from_it(advertised, listed, former):
    assert run(Identity(1, 1), advertised, *listed).former == former


def test_the_old_machine_keeps_its_former_url_and_the_new_one_forgets_it():
    identity = Identity(1, 1)
    assert run(identity, OLD, OLD, NEW).is_moving
    old = run(identity, OLD, NEW)
    assert (old.former, old.is_moving) == ((OLD,), False)
    assert run(identity, NEW, NEW).former == ()


def test_the_latest_former_urls_are_kept():
    urls = [f"http://host:{port}" for port in range(10)]
    assert run(Identity(1, 1), DEFAULT, *urls).former == tuple(urls[-2::-1][:MAX_FORMER_URLS])


def test_a_member_that_is_not_listed_yet_goes_by_its_initial_urls():
    assert OwnAddress(Identity(1, 1), Membership(None, 1), (DEFAULT,), (NEW,)).listed() == (NEW,)
