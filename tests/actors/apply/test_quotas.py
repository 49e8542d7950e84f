"""Quotas judge a write by its net effect, and their use always equals a recount."""

import random

import pytest

from tests.actors.apply.quota_model import (
    KEYS,
    PREFIXES,
    counted,
    random_deletion,
    random_put,
    random_txn,
    recount,
)
from trioetcd.actors.apply import quotas
from trioetcd.actors.apply.operation import header_field, tag_of, wrap
from trioetcd.actors.auth.tokens import NoTokens
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.buckets import ALARM, META, is_quota
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.mvcc.ranges import bounds
from trioetcd.actors.mvcc.step_limits import NeedsIncrementalRun, run_to_end
from trioetcd.server.storage.state import ReplicatedState
from trioetcd.wire.errors import EtcdError, PermissionDenied, QuotaExceeded, Refused
from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.pb import quotapb


def new_state(step_keys: int = 1000) -> ReplicatedState:
    state = ReplicatedState(Backend(MemoryEngine()), 1, NoTokens())
    state.store.step_keys = step_keys
    return state


def data_of(name: str, request, user: str = "") -> bytes:
    return wrap(tag_of(name), request.SerializeToString(), header_field(9, user))


def apply(state: ReplicatedState, name: str, request, user: str = ""):
    """Like the mvcc actor, which drops the first attempt at a long entry."""
    data = data_of(name, request, user)
    for is_last in (False, True):
        try:
            return state.applier.apply(data, 1)
        except NeedsIncrementalRun as long:
            if is_last:
                return run_to_end(state.applier.finish(data, long.work))


def random_write(rng: random.Random):
    return rng.choice(
        [
            *[("put", random_put(rng))] * 4,
            *[("txn", random_txn(rng))] * 4,
            ("delete_range", random_deletion(rng)),
            ("lease_grant", pb.LeaseGrantRequest(ID=rng.choice([1, 2]), TTL=60)),
            ("lease_grant", pb.LeaseGrantRequest(ID=rng.choice([1, 2]), TTL=60)),
            ("lease_revoke", pb.LeaseRevokeRequest(ID=rng.choice([1, 2]))),
        ]
    )


def exceeds(quota: quotapb.Quota, after: tuple[int, int]) -> bool:
    keys, size = after
    return keys > max(quota.max_keys, quota.used_keys) or size > max(
        quota.max_bytes, quota.used_bytes
    )


@pytest.mark.slow
@pytest.mark.parametrize("version", ["3.5.0", "3.6.0"])
@pytest.mark.parametrize(("step_keys", "counted_keys"), [(1000, 1000), (1, 1000), (2, 2)])
def test_exactly_the_writes_that_grow_beyond_a_limit_are_refused(
    step_keys, counted_keys, version, monkeypatch
):
    """The reference is a store without quotas, which applies the write to the same history."""
    monkeypatch.setattr(quotas, "COUNTED_KEYS", counted_keys)
    refusals = 0
    for seed in range(12):
        rng, state, history = random.Random(seed), new_state(step_keys), []
        state.membership.set_version(version)
        for _ in range(40):
            prefix = rng.choice(PREFIXES)
            if rng.random() < 0.2:
                limits = {"max_keys": rng.randrange(8), "max_bytes": rng.randrange(60)}
                apply(state, "quota_set", quotapb.SetRequest(prefix=prefix, **limits))
            elif rng.random() < 0.1:
                apply(state, "quota_remove", quotapb.RemoveRequest(prefix=prefix))
            elif rng.random() < 0.1:
                run_to_end(state.prepare(state.rows))
                state.restore()
            write, free = random_write(rng), new_state()
            free.membership.set_version(version)
            expected = [apply(free, *one) for one in (*history, write)][-1]
            is_over = any(exceeds(one, recount(free, one.prefix)) for one in state.quotas.all())
            before, result = state.store.revision, apply(state, *write)
            if isinstance(result, QuotaExceeded):
                assert is_over or isinstance(expected, EtcdError), seed
                assert state.store.revision == before
                refusals += 1
            else:
                assert not is_over, seed
                assert repr(result) == repr(expected), seed
                history.append(write)
            assert counted(state) == {one: recount(state, one) for one in counted(state)}, seed
    assert refusals > 10


def test_many_keys_are_counted_in_slices(monkeypatch):
    monkeypatch.setattr(quotas, "COUNTED_KEYS", 10)
    state = new_state()
    for number in range(200):
        apply(state, "put", pb.PutRequest(key=b"a%03d" % number, value=b"v"))
    data = data_of("quota_set", quotapb.SetRequest(prefix=b"a", max_keys=1))
    with pytest.raises(NeedsIncrementalRun) as long:
        state.applier.apply(data, 1)
    assert [counted(state) for _ in long.value.work].count({}) >= 19
    assert counted(state) == {b"a": (200, 1000)}


def test_writes_outside_all_quotas_are_not_measured(monkeypatch):
    state, rng = new_state(), random.Random(0)
    apply(state, "quota_set", quotapb.SetRequest(prefix=b"/other/", max_keys=0))
    monkeypatch.setattr(quotas, "_Effect", None)
    for _ in range(100):
        apply(state, *random_write(rng))
    assert state.store.revision > 20


def test_prefixes_are_found_after_any_additions_and_removals():
    rng, present, prefixes = random.Random(0), set(), quotas.Prefixes([])
    for _ in range(200):
        prefix = rng.choice((*PREFIXES, b"a\xff", b"a0"))
        (prefixes.remove if prefix in present else prefixes.add)(prefix)
        present ^= {prefix}
        for key in KEYS:
            assert sorted(prefixes.of(key)) == sorted(filter(key.startswith, present))
            gap = prefixes.gap_at(key)
            assert (gap is None) == bool(prefixes.of(key))
            assert not (gap and gap[0] < gap[1] and prefixes.overlap(*gap))
            end = rng.choice([b"", b"\0", *(other for other in KEYS if other > key)])
            start, stop = bounds(key, end)
            begins_inside = any(start <= one and (stop is None or one < stop) for one in present)
            assert prefixes.overlap(key, end) == (begins_inside or bool(prefixes.of(key)))


def test_a_removed_quota_leaves_no_row():
    state = new_state()
    apply(state, "quota_set", quotapb.SetRequest(prefix=b"a", max_keys=0))
    apply(state, "quota_remove", quotapb.RemoveRequest(prefix=b"a"))
    assert not any(map(is_quota, state.rows.scan(ALARM) + state.rows.scan(META)))


def test_root_is_required_where_the_entry_is_applied():
    state = new_state()
    for name in ("root", "bob"):
        apply(state, "auth_user_add", pb.AuthUserAddRequest(name=name))
    apply(state, "auth_role_add", pb.AuthRoleAddRequest(name="root"))
    apply(state, "auth_user_grant_role", pb.AuthUserGrantRoleRequest(user="root", role="root"))
    apply(state, "auth_enable", pb.AuthEnableRequest())
    request = quotapb.SetRequest(prefix=b"a", max_keys=0)
    assert isinstance(apply(state, "quota_set", request, "bob"), PermissionDenied)
    apply(state, "quota_set", request, "root")
    assert counted(state) == {b"a": (0, 0)}


def test_the_number_of_quotas_is_limited(monkeypatch):
    monkeypatch.setattr(quotas, "MAX_QUOTAS", 1)
    state = new_state()
    results = [
        apply(state, "quota_set", quotapb.SetRequest(prefix=prefix, max_keys=1))
        for prefix in (b"a", b"b", b"a")
    ]
    assert [isinstance(one, Refused) for one in results] == [False, True, False]
