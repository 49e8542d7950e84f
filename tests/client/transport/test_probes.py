"""Which call a probe makes, so that Go's etcd has nothing to log."""

import pytest

from trioetcd.client.transport.probes import LOCAL, MEMBERS, PLAIN, ProbeChoice
from trioetcd.wire.errors import (
    AuthOldRevision,
    InvalidAuthToken,
    NoLeader,
    PermissionDenied,
    UserEmpty,
)
from trioetcd.wire.grpc.health_probe import is_probe

OLD, NEW = ((b"token", b"old"),), ((b"token", b"new"),)


def after(error, token, *, has_certificate=True) -> ProbeChoice:
    choice = ProbeChoice(has_certificate=has_certificate)
    choice.note(choice.choose(token, is_troubled=False), error)
    return choice


@pytest.mark.parametrize("error", [None, PermissionDenied(), NoLeader()])
def test_a_probe_with_a_certificate_carries_the_token(error):
    assert after(error, OLD).choose(OLD, is_troubled=False) == PLAIN._replace(token=OLD)


@pytest.mark.parametrize("error", [None, UserEmpty()])
def test_a_probe_without_a_certificate_carries_no_token(error):
    assert after(error, OLD, has_certificate=False).choose(OLD, is_troubled=False) == PLAIN


def test_a_client_whose_user_is_its_certificate_keeps_the_plain_probe():
    assert after(PermissionDenied(), None).choose(None, is_troubled=False) == PLAIN


@pytest.mark.parametrize(
    ("error", "token"),
    [(InvalidAuthToken(), OLD), (AuthOldRevision(), OLD), (PermissionDenied(), ())],
)
def test_a_probe_that_was_logged_is_repeated_only_in_trouble(error, token):
    choice = after(error, token)
    assert choice.choose(token, is_troubled=False) == MEMBERS
    assert choice.choose(token, is_troubled=True) == PLAIN
    assert choice.choose(NEW, is_troubled=False).token == NEW


@pytest.mark.parametrize("probe", [PLAIN, LOCAL, MEMBERS, PLAIN._replace(token=NEW)])
def test_the_audit_log_recognizes_every_probe(probe):
    assert is_probe(probe.path, probe.request, {name.decode() for name, _ in probe.metadata})
