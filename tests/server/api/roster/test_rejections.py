"""When a rejection locks a client out, and what strangers can do to the tables."""

from trioetcd.server.api.roster import rejections as limits
from trioetcd.server.api.roster.rejections import Attempt, Identity, Rejections
from trioetcd.wire.tls.presented import NO_CERTIFICATE

APP = Identity("10.0.0.7", "", "app")


def attempt(user: str = "app") -> Attempt:
    return Attempt("10.0.0.7", NO_CERTIFICATE, user, "why")


def with_app_rejected() -> Rejections:
    table = Rejections(0)
    table.accept(APP)
    table.reject(attempt(), 0, APP)
    return table


def test_a_client_is_locked_out_until_it_is_accepted_again():
    table = with_app_rejected()
    table.accept(APP._replace(host="10.0.0.8"))
    assert table.count_locked_out(0) == 1
    table.accept(APP)
    assert table.count_locked_out(0) == 0
    table.reject(attempt(), 0, APP)
    assert table.count_locked_out(0) == 1


def test_a_rejection_stops_counting_and_is_then_forgotten():
    table = with_app_rejected()
    assert table.count_locked_out(limits.LOCKED_OUT_SECONDS - 1) == 1
    assert table.count_locked_out(limits.LOCKED_OUT_SECONDS) == 0
    assert [row.count for row in table.recent(limits.KEPT_SECONDS)] == [1]
    later = limits.KEPT_SECONDS + 1
    assert (list(table.recent(later)), table.complete_since(later)) == ([], 1)
    table.reject(attempt(), later, APP)
    assert [(row.count, row.first) for row in table.recent(later)] == [(1, later)]


def test_only_a_token_that_is_sent_again_and_again_locks_a_client_out():
    table = Rejections(0)
    for now, token in [(0, 1), (1, 1), (300, 2), (600, 3)]:
        table.reject(attempt(), now, APP, token)
        assert table.count_locked_out(now) == 0
    table.reject(attempt(), 600 + limits.RENEWAL_SECONDS, APP, 3)
    assert table.count_locked_out(700) == 1


def test_strangers_shorten_the_period_but_displace_no_known_client():
    table = with_app_rejected()
    for number in range(2 * limits.MAX_REJECTIONS):
        table.reject(attempt(f"guess {number}"), number, None)
    now = 2 * limits.MAX_REJECTIONS
    first, *others = table.recent(now)
    assert (first.identity, len(others)) == (APP, limits.MAX_REJECTIONS)
    assert table.complete_since(now) == limits.MAX_REJECTIONS - 1
    assert table.count_locked_out(now) == 1


def test_the_identity_that_was_accepted_longest_ago_is_forgotten(monkeypatch):
    monkeypatch.setattr(limits, "MAX_IDENTITIES", 2)
    table = Rejections(0)
    for host in "abac":
        table.accept(Identity(host, ""))
    assert [host for host in "abc" if table.has_accepted(Identity(host, ""))] == ["a", "c"]


def test_a_client_is_missing_from_a_new_certificate_until_its_next_handshake():
    table, handshake = with_app_rejected(), Identity(APP.host, "app")
    table.accept(handshake)
    assert table.missing_since_new_certificate(APP.host) is None
    table.note_new_certificate()
    assert table.missing_since_new_certificate(APP.host) == handshake
    assert table.missing_since_new_certificate("10.0.0.8") is None
    table.accept(handshake)
    assert table.missing_since_new_certificate(APP.host) is None
