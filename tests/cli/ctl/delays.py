"""Makes one method of a server in the test's process slow."""

import trio

from trioetcd import Client
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.server.service import UnaryCall
from trioetcd.wire.pb import etcdserverpb


def delay(
    monkeypatch,
    method: str,
    seconds: float,
    *,
    has_leader: bool = True,
    error: EtcdError | None = None,
) -> None:
    """Let the server hold back its responses, while it enforces each call's grpc-timeout."""

    def held(reply):
        async def later(call, message):
            await trio.sleep(seconds)
            call.refuse(error) if error else reply(call, message)

        def hold(call, message):
            if call.method.path.endswith(f"/{method}") and is_held(call):
                trio.lowlevel.spawn_system_task(later, call, message)
            else:
                reply(call, message)

        return hold

    def is_held(call) -> bool:
        """Probes are not."""
        return method != "Range" or not etcdserverpb.RangeRequest.FromString(call.payload).keys_only

    for name in ("reply", "reply_in_pieces"):
        monkeypatch.setattr(UnaryCall, name, held(getattr(UnaryCall, name)))

    async def call(self, path, *arguments, **how):
        response = await real(self, path, *arguments, **how)
        if path.endswith("/Status") and not has_leader:
            response.leader = 0
        return response

    real = Client.call
    monkeypatch.setattr(Client, "call", call)
