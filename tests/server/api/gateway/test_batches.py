"""Requests of several connections reach a batch handler before it finishes the batch."""

from functools import partial

import trio

from tests.server.api.gateway.gateways import gateway_of
from trioetcd.wire.grpc.server.service import Registry, UnaryCall
from trioetcd.wire.http import HTTPRequest

PUT = HTTPRequest("POST", "/v3/kv/put", (), b'{"key": "YQ=="}')


class Proposer:
    """Answers all calls that it has when a batch ends, as the proposals do."""

    def __init__(self) -> None:
        self.calls: list[UnaryCall] = []
        self.batches: list[int] = []
        self.gateway = gateway_of(registry := Registry())
        registry.batch(self, "/etcdserverpb.KV/Put")

    def submit(self, calls: list[UnaryCall]):
        self.calls += calls

    def flush(self) -> None:
        calls, self.calls = self.calls, []
        if calls:
            self.batches.append(len(calls))
        for call in calls:
            call.reply(b"")


async def test_requests_of_one_pass_share_a_proposal_even_if_one_is_cancelled():
    proposer, statuses = Proposer(), []

    async def put(*, is_cancelled: bool) -> None:
        with trio.CancelScope() as scope:
            if is_cancelled:
                scope.cancel()
            statuses.append((await proposer.gateway.handle(PUT)).status)

    async with trio.open_nursery() as nursery:
        for n in range(10):
            nursery.start_soon(partial(put, is_cancelled=n % 2 == 0))
    assert proposer.batches == [10]
    assert statuses == [200] * 5
