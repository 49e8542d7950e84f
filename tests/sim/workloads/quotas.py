"""A client that sets quotas on nested prefixes, and writes against their limits."""

from collections.abc import Callable
from contextlib import suppress

import trio
from google.protobuf.message import Message

from tests.actors.apply.quota_model import KEYS, PREFIXES, random_deletion, random_txn
from tests.sim.workloads.client import UNRECORDED, Client
from trioetcd.wire.errors import EtcdError, QuotaExceeded
from trioetcd.wire.pb import etcdserverpb, quotapb

LIMITED = UNRECORDED + b"quotas/"  # in front of all its keys
LIMITED_RANGE = LIMITED, LIMITED[:-1] + b"0"
MEAN_PAUSE = 0.2  # seconds


async def use_quotas(client: Client, on_refusal: Callable[[], None]) -> None:
    """Make random calls until cancelled."""
    with suppress(EtcdError):
        await _set_quota(client, b"")
    while True:
        with suppress(EtcdError):
            try:
                await _act(client)
            except QuotaExceeded:
                on_refusal()
        await trio.sleep(client.rng.expovariate(1 / MEAN_PAUSE))


async def _act(client: Client) -> None:
    rng = client.rng
    choice, prefix = rng.random(), rng.choice(PREFIXES)
    put = etcdserverpb.PutRequest(key=rng.choice(KEYS), value=b"v" * rng.randrange(15))
    if choice < 0.1:
        await _set_quota(client, prefix)
    elif choice < 0.13:
        await _call(client, "/quotapb.Quotas/Remove", quotapb.RemoveRequest(prefix=prefix))
    elif choice < 0.3:
        put.lease = (await client.rpc("Lease/LeaseGrant", TTL=2)).ID
        await _call(client, "/etcdserverpb.KV/Put", put)
        if rng.random() < 0.5:
            await client.rpc("Lease/LeaseRevoke", ID=put.lease)
    elif choice < 0.6:
        await _call(client, "/etcdserverpb.KV/Put", put)
    elif choice < 0.7:
        await _call(client, "/etcdserverpb.KV/DeleteRange", random_deletion(rng))
    else:
        await _call(client, "/etcdserverpb.KV/Txn", random_txn(rng))


async def _set_quota(client: Client, prefix: bytes) -> None:
    limits = {"max_keys": client.rng.randrange(5), "max_bytes": client.rng.randrange(120)}
    await _call(client, "/quotapb.Quotas/Set", quotapb.SetRequest(prefix=prefix, **limits))


async def _call(client: Client, path: str, request: Message) -> None:
    _confine(request)
    await client.call(path, request.SerializeToString())


def _confine(message: Message) -> None:
    """Move all keys and ranges of a request below LIMITED."""
    for name in ("key", "prefix"):
        if hasattr(message, name):
            setattr(message, name, LIMITED + getattr(message, name))
    for field, value in message.ListFields():
        if field.name == "range_end":
            end = LIMITED_RANGE[1] if value == b"\0" else LIMITED + value
            message.range_end = end  # type: ignore[attr-defined]
        elif field.message_type is not None:
            for inner in [value] if isinstance(value, Message) else value:
                _confine(inner)
