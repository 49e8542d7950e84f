"""The ordered set of keys against a plain sorted list."""

import random

import pytest

from trioetcd.actors.mvcc import key_set
from trioetcd.actors.mvcc.key_set import KeySet

KEYS = [b"%03d" % number for number in range(200)]


def change(rng: random.Random, keys: KeySet, model: list[bytes]) -> None:
    absent = sorted(set(KEYS).difference(model))
    count = rng.choice((1, 1, 1, 2, 5, 60))
    if rng.random() < len(model) / len(KEYS):
        removed = model[rng.randrange(len(model)) :: rng.choice((1, 1, 3))][:count]
        keys.remove(removed)
        model[:] = [key for key in model if key not in removed]
        return
    added = sorted(rng.sample(absent, min(count, len(absent))))
    if rng.random() < 0.5:
        keys.update(added)
    else:
        for key in reversed(added):
            keys.add(key)
    model[:] = sorted(model + added)


@pytest.mark.parametrize("block_keys", [1, 2, 5, 20, 2000])
def test_a_key_set_reads_like_a_sorted_list(block_keys: int, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(key_set, "BLOCK_KEYS", block_keys)
    rng, keys, model = random.Random(block_keys), KeySet(), []
    for _ in range(200):
        change(rng, keys, model)
        start = rng.choice((b"", rng.choice(KEYS), rng.choice(KEYS) + b"\0"))
        stop = rng.choice((None, start, rng.choice(KEYS), rng.choice(KEYS) + b"\0"))
        limit = rng.choice((0, 1, 7, 1 << 62))
        below = [key for key in model if stop is None or key < stop]
        inside = [key for key in below if key >= start]

        assert (list(keys), len(keys)) == (model, len(model))
        assert keys.count(start, stop) == len(inside)
        assert keys.between(start, stop, limit) == inside[:limit]
        if below:
            distance = rng.randint(1, len(below))
            assert keys.before(stop, distance) == below[-distance]


@pytest.mark.parametrize("wrong", [[b"a"], [b"z"], [b"bb", b"d"]])
def test_no_other_key_is_removed_in_place_of_an_absent_one(wrong: list[bytes]):
    keys = KeySet()
    keys.update([b"b", b"c", b"d"])

    with pytest.raises(KeyError):
        keys.remove(wrong)
    assert list(keys) == [b"b", b"c", b"d"]


def test_blocks_stay_near_their_size_as_the_set_grows_and_shrinks(monkeypatch: pytest.MonkeyPatch):
    """A count adds up the sizes of blocks, and an insertion moves the keys of one."""
    monkeypatch.setattr(key_set, "BLOCK_KEYS", 8)
    keys = KeySet()
    for key in KEYS:
        keys.add(key)
    assert {len(block) for block in keys._blocks} <= set(range(8, 16))

    for key in sorted(set(KEYS).difference(KEYS[::8])):
        keys.remove([key])
    assert {len(block) for block in keys._blocks} <= set(range(4, 16))
