"""The exploration finds no violation in the protocol, and finds each planted bug."""

import gc
import inspect
import sys
import textwrap

import pytest

from tests.client.recipes.queue.exploration.scenarios import TESTED
from tests.client.recipes.queue.exploration.world import Exploration, Violation
from trioetcd.client.recipes.queue.protocol.choice import Choice
from trioetcd.client.recipes.queue.protocol.consumer import Consumer
from trioetcd.client.recipes.queue.protocol.keys import QueueKeys
from trioetcd.client.recipes.queue.protocol.outcomes import Acknowledgement, HandBack, Withdrawal
from trioetcd.client.recipes.queue.protocol.selection import Selection

# The method, its text, the replacement, the scenario, and the violation.
BUGS = {
    "a claim checks only the first item of its batch": (
        *(Choice.conditions, "in self.items:", "in self.items[:1]:"),
        *("stale-ticket", "a job has no claim|a claim has no item"),
    ),
    "a withdrawal leaves a late claim valid": (
        *(Withdrawal.operation, "if self.only_reads", "if True"),
        *("network", "items are stuck"),
    ),
    "a withdrawal hands back only one claim": (
        *(Withdrawal.effects, "in arrived", "in arrived[:1]"),
        *("network", "items are stuck"),
    ),
    "a late hand-back releases a later claim": (
        *(HandBack.operation, "[self.claim.is_held()]", "[]"),
        *("sole-worker", "a job has no claim"),
    ),
    "a lease is revoked before its outcomes are written": (
        *(Consumer.owes, "if outcome.is_own", "if False"),
        *("endings", "dead letter|miscounted"),
    ),
    "an expired claim is not acknowledged": (
        *(Acknowledgement.effects, "self.has_succeeded(result)", "True"),
        *("sole-worker", "repeated"),
    ),
    "a worker overtakes its own lost claim": (
        *(Selection._blocks, "lease_id in self._experience.lost_leases", "False"),
        *("sole-worker", "overtakes"),
    ),
    "a serial queue waits for the claim of a nested queue": (
        *(QueueKeys.nested_queue, "if found else", "if False else"),
        *("neighbours", "items are stuck|another program's key"),
    ),
    "a serial queue ignores a claim": (
        *(Selection._blocks, "self._policy.is_serial", "False"),
        *("serial", "overtakes"),
    ),
}


@pytest.fixture(autouse=True)
def without_collections():
    """An exploration keeps nearly all its objects until its end."""
    gc.disable()
    yield
    gc.enable()


@pytest.mark.quick(1)
@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=[pytest.mark.slow] * one.max_faults) for name, one in TESTED.items()],
)
def test_no_run_violates_a_rule(name):
    assert len(Exploration(TESTED[name]).run().seen) > 1000


@pytest.mark.slow
@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_noticed(monkeypatch, bug):
    method, old, new, scenario, violation = BUGS[bug]
    source, edited = textwrap.dedent(inspect.getsource(method)), {}
    assert source.count(old) == 1
    exec(source.replace(old, new), vars(sys.modules[method.__module__]), edited)
    monkeypatch.setattr(method, "__code__", edited[method.__name__].__code__)
    with pytest.raises(Violation, match=violation):
        Exploration(TESTED[scenario]).run()
