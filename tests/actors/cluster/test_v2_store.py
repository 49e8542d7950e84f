"""The membership round-trips through the JSON of etcd's v2 store."""

import json

import pytest

from tests.wrong_json import wrong_json
from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.v2_store import HasV2Keys, V2Store, read_v2_store, write_v2_store

MEMBERS = (
    Member(0xA, ("http://a:2380",), name="a", client_urls=("http://a:2379",)),
    Member(0xB, ("http://b:2380", "http://c:2380"), is_learner=True),
)


@pytest.mark.parametrize(
    "store",
    [V2Store(MEMBERS, (0xC, 0xD), "3.5.0"), V2Store(MEMBERS[:1], (), ""), V2Store((), (), "")],
    ids=["all", "no version yet", "empty"],
)
def test_the_v2_store_round_trips(store: V2Store):
    assert read_v2_store(write_v2_store(store.members, store.removed, store.version)) == store


@pytest.mark.parametrize("folder", ["1", "2"])
def test_keys_and_users_of_the_v2_api_are_refused_by_name(folder: str):
    store = json.loads(write_v2_store(MEMBERS, (), "3.4.0"))
    store["Root"]["Children"][folder] = {"Children": {"key": {"Value": "v", "Children": None}}}
    with pytest.raises(HasV2Keys, match="etcdctl ls --recursive"):
        read_v2_store(json.dumps(store).encode())


@pytest.mark.parametrize("data", [b"", b"[]", b"{}", b'{"Root": 1}'])
def test_a_malformed_v2_store_raises_value_error(data: bytes):
    with pytest.raises(ValueError, match="not a v2 store"):
        read_v2_store(data)


def test_a_store_with_values_of_wrong_types_is_refused_or_usable():
    for data in wrong_json(write_v2_store(MEMBERS[:1], (0xC,), "3.5.0")):
        try:
            store = read_v2_store(data)
        except ValueError:
            continue
        assert store.version in ("3.5.0", "")
        assert all(Member.from_message(one.to_message()) == one for one in store.members)
