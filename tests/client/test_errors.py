"""Errors as programs handle them: by name, and from process to process."""

import pickle

import pytest

from trioetcd import errors
from trioetcd.client.errors import fate_of_write
from trioetcd.wire.errors import Status
from trioetcd.wire.grpc.client.failures import from_status


@pytest.mark.parametrize(
    "error",
    [
        errors.Compacted(),
        errors.LeaseLost(0xABC),
        errors.WatchCompacted(7),
        errors.Conflict(3),
        errors.BarrierHeld(b"gate"),
        errors.MaybeApplied(Status.UNAVAILABLE, "lost"),
        errors.Unavailable("nobody there", maybe_sent=True),
    ],
    ids=lambda error: type(error).__name__,
)
def test_an_error_survives_the_way_to_another_process(error: errors.EtcdError):
    arrived = pickle.loads(pickle.dumps(error))
    assert type(arrived) is type(error)
    assert (str(arrived), arrived.status, arrived.args) == (str(error), error.status, error.args)
    assert vars(arrived) == vars(error)


def test_every_refusal_has_a_name():
    named = {one for one in vars(errors).values() if isinstance(one, type)}
    assert {one for one in errors.EtcdError.__subclasses__() if one.text} <= named


def test_a_token_that_a_change_of_users_has_made_old_is_known_by_all_its_words():
    """Else the client would not ask for a new one, and take the write for perhaps applied."""
    for text in ("etcdserver: revision of auth store is old", "auth: revision in header is old"):
        assert isinstance(from_status(Status.UNKNOWN, text), errors.AuthOldRevision)


@pytest.mark.parametrize("kind", [errors.UnhealthyCluster, errors.TooManyRequests])
def test_a_write_that_was_refused_before_it_was_proposed_was_not_done(kind):
    error = kind()
    assert fate_of_write(error) is error
