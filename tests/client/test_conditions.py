"""`any_of`, `all_of` and `not_`, the truth value of a transaction, and comparisons with numbers."""

import random
import warnings

import pytest

from trioetcd import op


@pytest.mark.slow
async def test_a_transaction_is_true_if_it_succeeded(client):
    assert not await client.txn(when=[op.key("a").exists])
    done = await client.txn(then=[op.txn(when=[op.key("a").exists]), op.txn()])
    assert done
    assert list(map(bool, done.txns)) == [False, True]


@pytest.mark.parametrize(
    "compare",
    [lambda v: v > 9, lambda v: v < 9.5, lambda v: 9 < v],  # noqa: SIM300
)
def test_ordering_a_value_by_a_number_is_refused(compare):
    with pytest.raises(TypeError, match="as bytes"):
        compare(op.key("stock").value)


def test_other_comparisons_do_not_warn():
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        key = op.key("a")
        assert len([key.value == 9, key.value != 9, key.value > "09", key.version > 9]) == 4


def random_condition(rng: random.Random, depth: int):
    """A condition, and whether it holds where `a` is 1, `p/1` is 1 and `p/2` is 2."""
    if not depth or rng.random() < 0.2:
        return rng.choice(
            [
                (op.key("a").value == 1, True),
                (op.key("a").is_absent, False),
                (op.key("missing").value == 1, False),
                (op.key("missing").value != 1, False),
                (op.keys("p/").value == 1, False),
                (op.keys("p/").exists, True),
            ]
        )
    if rng.random() < 0.3:
        condition, holds = random_condition(rng, depth - 1)
        return op.not_(condition), not holds
    parts = [random_condition(rng, depth - 1) for _ in range(rng.randrange(4))]
    combine, evaluate = rng.choice([(op.any_of, any), (op.all_of, all)])
    return combine(*(part for part, _ in parts)), evaluate(holds for _, holds in parts)


@pytest.mark.slow
async def test_combined_conditions_follow_boolean_logic(client):
    await client.txn(then=[op.put("a", 1), op.put("p/1", 1), op.put("p/2", 2)])
    rng = random.Random(1)
    for _ in range(60):
        (one, one_holds), (other, other_holds) = (random_condition(rng, 2) for _ in range(2))
        done = await client.txn(
            when=[one, other],
            then=[op.put("result", "yes"), op.txn(when=[op.not_(one)], otherwise=[op.get("a")])],
            otherwise=[op.put("result", "no"), op.delete("missing")],
        )
        assert done.succeeded == (one_holds and other_holds)
        written = await client.get("result")
        assert (written.text, written.mod_revision) == ("yes" if done else "no", done.revision)
        assert len(done.results) == 2
        if done:
            assert (done.txns[0].succeeded, done.text("a")) == (False, "1")


@pytest.mark.slow
async def test_the_branches_may_put_and_delete_the_same_key(client):
    either = op.any_of(op.key("a").is_absent, op.key("b").exists)
    for expected in ("1", ""):
        await client.txn(when=[either], then=[op.put("a", 1)], otherwise=[op.delete("a")])
        assert await client.text("a") == expected


def test_too_many_branches_are_rejected_before_a_request_is_built():
    either = op.any_of(op.key("a").exists, op.key("b").exists)
    with pytest.raises(ValueError, match="more than 1024 branches"):
        op.txn(when=[either] * 100)


def test_a_combination_has_no_truth_value_and_accepts_only_conditions():
    with pytest.raises(TypeError, match="any_of"):
        bool(op.not_(op.key("a").exists))
    with pytest.raises(TypeError, match="a condition"):
        op.any_of([op.key("a").exists])
