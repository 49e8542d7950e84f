"""Quotas, leases, transactions, restarts and snapshots interleave; the use equals a recount."""

from contextlib import suppress

import pytest
import trio

from tests.actors.apply.test_quotas import (
    KEYS,
    PREFIXES,
    counted,
    random_deletion,
    random_txn,
    recount,
)
from trioetcd.actors.apply import quotas
from trioetcd.actors.apply.actor import _Apply
from trioetcd.errors import EtcdError, QuotaExceeded
from trioetcd.server.node.components import Components
from trioetcd.server.node.storage.state import ReplicatedState
from trioetcd.testing import simulate
from trioetcd.wire.pb import etcdserverpb as pb


@pytest.mark.parametrize("seed", range(2))
def test_the_use_equals_a_recount_on_every_member_after_every_slice(seed: int, monkeypatch):
    monkeypatch.setattr(quotas, "COUNTED_KEYS", 4)  # so that entries are applied incrementally
    members: dict[str, Components] = {}
    seen = {"refusals": 0, "snapshots": 0, "restarts": 0}

    def check(state: ReplicatedState) -> None:
        assert counted(state) == {prefix: recount(state, prefix) for prefix in counted(state)}

    def after(kind: type, name: str, observe) -> None:
        original = getattr(kind, name)

        def observed(self, *arguments):
            original(self, *arguments)
            observe(self)

        monkeypatch.setattr(kind, name, observed)

    def started(parts: Components) -> None:
        members[parts.settings.name] = parts
        seen["restarts"] += parts.state.quotas.active
        check(parts.state)

    def installed(state: ReplicatedState) -> None:
        seen["snapshots"] += state.quotas.active
        check(state)

    after(Components, "__init__", started)
    after(ReplicatedState, "restore", installed)
    after(_Apply, "_report", lambda actor: check(actor._state))

    async def act(client, rng) -> None:
        choice, key, prefix = rng.random(), rng.choice(KEYS), rng.choice(PREFIXES[1:])
        if choice < 0.1:
            limits = {"max_keys": rng.randrange(6), "max_bytes": rng.randrange(50)}
            await client.maintenance.set_quota(prefix, **limits)
        elif choice < 0.13:
            await client.maintenance.remove_quota(prefix)
        elif choice < 0.3:
            lease, _ = await client.grant_lease(2)
            await client.put(key, "leased", lease_id=lease)
            if rng.random() < 0.3:
                await client.revoke_lease(lease)
        elif choice < 0.6:
            await client.put(key, "v" * rng.randrange(15))
        elif choice < 0.7:
            path, kind = "/etcdserverpb.KV/DeleteRange", pb.DeleteRangeResponse
            await client.call(path, random_deletion(rng), kind, is_write=True)
        else:
            await client.call(
                "/etcdserverpb.KV/Txn", random_txn(rng), pb.TxnResponse, is_write=True
            )

    async def work(client, rng) -> None:
        while True:
            await trio.sleep(rng.random() / 5)
            with suppress(EtcdError), trio.move_on_after(1):
                try:
                    await act(client, rng)
                except QuotaExceeded:
                    seen["refusals"] += 1

    async def program(cluster) -> None:
        rng = cluster.rng
        async with cluster.client() as client:
            await client.maintenance.set_quota("", max_keys=8)
            async with trio.open_nursery() as nursery:
                for _ in range(3):
                    nursery.start_soon(work, client, rng)
                for round_ in range(2):
                    await trio.sleep(2)
                    rng.choice([cluster.kill, cluster.lose_power])(rng.choice(cluster.names))
                    await trio.sleep(1)
                    if round_ % 2:  # the stopped member will need a snapshot
                        for parts in members.values():
                            parts.snapshotter.drop_log()
                    await trio.sleep(2)
                    cluster.start()
                nursery.cancel_scope.cancel()
            await trio.sleep(6)  # leases expire, and all members catch up
            listed = await client.maintenance.quotas()
            expected = {one.prefix: (one.used_keys, one.used_bytes) for one in listed}
            assert [counted(parts.state) for parts in members.values()] == [expected] * 3
            assert 0 <= expected[b""][0] <= 8
            assert await client.maintenance.alarms() == []

    simulate(program, seed=seed)
    assert all(seen.values()), seen
