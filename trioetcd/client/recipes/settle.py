"""Settles a recipe's write whose outcome is unknown, by repeating it until a server responds.

A write that got no response may have been applied, or may be applied at any later time, so a read
cannot tell what becomes of it.  A repetition can, if the conditions of the write let at most one
copy succeed.  Either the repetition is that copy, or it finds that the conditions have become
false, and then no copy that is still on its way can succeed.
"""

from collections.abc import Sequence
from itertools import count
from math import inf
from typing import NamedTuple

import trio

from trioetcd.client.kv import KV
from trioetcd.client.txn import AnyCondition, Operation, Txn
from trioetcd.wire.errors import EtcdError, NoSpace
from trioetcd.wire.grpc.client.failures import Fate, classify


class Settled(NamedTuple):
    """The result of `settle`."""

    txn: Txn  # the response to the last copy
    # An earlier copy got no response.  If `txn` has failed, that copy may be the reason.
    was_in_doubt: bool


async def settle(
    client: KV,
    when: Sequence[AnyCondition],
    then: Sequence[Operation],
    otherwise: Sequence[Operation] = (),
    *,
    deadline: float = inf,
) -> Settled:
    """Send a transaction until a server responds, also through an outage.

    `then` must make `when` false, and `when` must stay false.  A comparison with a revision at
    which a key was created or changed does that.  `is_absent` does it only if `then` also puts a
    key under a lease, and that lease ends no later than the compared key is deleted.

    `otherwise` may only read.  Use it to find out whether an earlier copy has succeeded, for
    example by the lease of a key.  No copy is sent after `deadline`, in Trio's clock, except the
    first.  If the call is cancelled, the outcome remains unknown.

    Raises:
        NoAnswer: the deadline has passed, or the client was closed.  The error is `MaybeApplied`
            if any copy may have reached a server.
        EtcdError: a server refused the write.  An earlier copy may still be applied if
            the error's cause is `MaybeApplied`.
    """
    endpoints = client._endpoints
    doubt: EtcdError | None = None
    for round_ in count():
        try:
            if doubt is None:
                return Settled(await client.txn(when, then, otherwise), was_in_doubt=False)
            return Settled(await _repeat(client, when, then, otherwise), was_in_doubt=True)
        except EtcdError as error:
            failure = classify(error)
            if failure.fate is Fate.UNKNOWN:
                doubt = error
            next_try = trio.current_time() + endpoints.retry._pause(round_, endpoints.rng)
            if next_try > deadline or not failure.is_transient:
                if doubt is None or doubt is error:
                    raise
                if failure.fate is Fate.REFUSED and not failure.is_transient:
                    raise error from doubt
                raise doubt from error
        await trio.sleep_until(next_try)
    raise AssertionError("unreachable")


async def _repeat(
    client: KV,
    when: Sequence[AnyCondition],
    then: Sequence[Operation],
    otherwise: Sequence[Operation],
) -> Txn:
    """Send another copy.  A full database refuses it even if an earlier copy has succeeded."""
    try:
        return await client.txn(when, then, otherwise)
    except NoSpace:
        state = await client.txn(when, otherwise=otherwise)
        if state.succeeded:
            raise
        return state


def call_deadline(client: KV) -> float:
    """The `deadline` for a write that should give up as soon as one of the client's calls would."""
    endpoints = client._endpoints
    return trio.current_time() + min(endpoints.retry.seconds, endpoints.timeout)
