"""Runs a unary method for a single call whose caller waits for the response.

Most unary calls never come here: connections hand them over in batches and send the responses
themselves.  This is for calls on h2's streams, and for those that this process makes itself.
"""

from __future__ import annotations

from collections.abc import Sequence

import trio

from trioetcd.wire.errors import EtcdError, Refused, Status
from trioetcd.wire.grpc.server.service import Context, Method, UnaryCall, finish


class ResponseSlot:
    """The `Responder` of one call: keeps its response."""

    is_backlogged = False

    def __init__(self) -> None:
        self.answered = trio.Event()
        self.message = b""
        self.error: EtcdError | None = None

    def answer(self, call: UnaryCall, message: bytes) -> None:
        self.message = message
        self.answered.set()

    def answer_in_pieces(self, call: UnaryCall, pieces: Sequence[bytes]) -> None:
        self.answer(call, b"".join(pieces))

    def refuse(self, call: UnaryCall, status: Status, text: str) -> None:
        self.error = Refused(status, text)
        self.answered.set()

    def cork(self) -> None:
        pass  # there is only one response

    def uncork(self) -> None:
        pass

    async def wait_for_backlog(self) -> None:
        await trio.lowlevel.checkpoint()


async def run_unary(
    method: Method, context: Context, request: bytes, deadline: float | None, stream_id: int = 0
) -> bytes:
    """Run a unary method and return its response.  `deadline` is in Trio's time.

    Raises the refusal, or what the handler raises.
    """
    slot = ResponseSlot()
    call = UnaryCall(slot, stream_id, method, context, request, deadline)
    try:
        if method.batch is None:
            assert method.unary is not None
            return await method.unary(call)
        await finish(method.batch.submit([call]))
        await slot.answered.wait()
    finally:
        call.close()
    if slot.error is not None:
        raise slot.error
    return slot.message
