"""The gRPC health service.  It reports the whole server as healthy while the port is open.

Source: grpc/doc/health-checking.md; etcd server/etcdserver/api/v3rpc/health.go.
"""

from __future__ import annotations

import trio

from trioetcd.server.api.pipeline.request_parser import parse, parse_streamed
from trioetcd.wire.errors import UnknownHealthService
from trioetcd.wire.grpc.server.service import Registry, ServerStream, UnaryCall
from trioetcd.wire.pb import healthpb

_SERVICE = "/grpc.health.v1.Health"
_Response = healthpb.HealthCheckResponse


class HealthService:
    def register(self, registry: Registry) -> None:
        registry.unary(f"{_SERVICE}/Check", self.check)
        registry.unary(f"{_SERVICE}/List", self.list)
        registry.stream(f"{_SERVICE}/Watch", self.watch, "server_stream", long_lived=True)

    async def check(self, call: UnaryCall) -> bytes:
        if parse(healthpb.HealthCheckRequest, call).service:
            raise UnknownHealthService
        return _Response(status=_Response.SERVING).SerializeToString()

    async def list(self, call: UnaryCall) -> bytes:
        """The status of the only service, which has an empty name."""
        parse(healthpb.HealthListRequest, call)
        statuses = {"": _Response(status=_Response.SERVING)}
        return healthpb.HealthListResponse(statuses=statuses).SerializeToString()

    async def watch(self, stream: ServerStream) -> None:
        """Send the status once; it does not change before the port closes."""
        request = parse_streamed(healthpb.HealthCheckRequest, await stream.receive() or b"")
        known = not request.service
        state = _Response.SERVING if known else _Response.SERVICE_UNKNOWN
        await stream.send(_Response(status=state).SerializeToString())
        await trio.sleep_forever()
