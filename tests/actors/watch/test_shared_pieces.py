"""Pieces of large responses: their content, and how much of them is shared."""

import random

import pytest

from trioetcd.actors.watch.shared_pieces import PIECE_BYTES, SharedPieces


@pytest.mark.quick(2)
@pytest.mark.parametrize("seed", range(10))
def test_the_pieces_of_any_selection_have_exactly_its_events(seed):
    rng, shared = random.Random(seed), SharedPieces()
    events = [rng.randbytes(rng.choice([20, 5000, 50_000, 200_000])) for _ in range(60)]
    for _ in range(30):
        part = rng.choice([0.0, 0.5, 0.95, 1.0])
        selected = [event for event in events[rng.randrange(60) :] if rng.random() < part]
        assert b"".join(shared.join(selected)) == b"".join(selected)


@pytest.mark.slow
@pytest.mark.parametrize("order", [1, -1])
def test_overlapping_runs_of_events_share_all_but_their_ends(order):
    shared, events = SharedPieces(), [b"%01000d" % number for number in range(10_000)]
    responses = [shared.join(events[7 * cut : -cut]) for cut in range(1, 100)[::order]]
    distinct = {id(piece): len(piece) for pieces in responses for piece in pieces}
    assert sum(distinct.values()) < 10_000_000 + len(responses) * 2 * PIECE_BYTES
    assert max(map(len, responses)) < 100
