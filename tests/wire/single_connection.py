"""Serves a single HTTP/2 connection without a port."""

from trioetcd.wire.grpc.server import connection
from trioetcd.wire.port.io_loop import StreamPoller
from trioetcd.wire.port.lifecycle import ConnectionLifecycle


def new_lifecycle() -> ConnectionLifecycle:
    return ConnectionLifecycle(StreamPoller())


async def serve_alone(stream, registry, *, lifecycle=None, **options) -> None:
    """`serve_connection`, with the tasks that a port would run for it."""
    lifecycle = lifecycle or new_lifecycle()
    async with lifecycle.running():
        await connection.serve_connection(stream, registry, lifecycle=lifecycle, **options)
