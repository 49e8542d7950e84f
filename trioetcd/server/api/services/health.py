"""The gRPC health service.  The server is serving, unless its database is damaged or its disk full.

Source: grpc/doc/health-checking.md; etcd server/etcdserver/api/v3rpc/health.go.
"""

from trioetcd.server.api.pipeline.admission import Gate
from trioetcd.server.api.pipeline.request_parser import parse, parse_streamed
from trioetcd.wire.errors import UnknownHealthService
from trioetcd.wire.grpc.server.service import Registry, ServerStream, UnaryCall
from trioetcd.wire.pb import healthpb

_SERVICE = "/grpc.health.v1.Health"
_Response = healthpb.HealthCheckResponse


class HealthService:
    def __init__(self, gate: Gate) -> None:
        self._gate = gate

    def _status(self) -> healthpb.HealthCheckResponse:
        is_refusing = self._gate.is_refusing
        return _Response(status=_Response.NOT_SERVING if is_refusing else _Response.SERVING)

    def register(self, registry: Registry) -> None:
        registry.unary(f"{_SERVICE}/Check", self.check)
        registry.unary(f"{_SERVICE}/List", self.list)
        registry.stream(f"{_SERVICE}/Watch", self.watch, "server_stream", long_lived=True)

    async def check(self, call: UnaryCall) -> bytes:
        if parse(healthpb.HealthCheckRequest, call).service:
            raise UnknownHealthService
        return self._status().SerializeToString()

    async def list(self, call: UnaryCall) -> bytes:
        """The status of the only service, which has an empty name."""
        parse(healthpb.HealthListRequest, call)
        statuses = {"": self._status()}
        return healthpb.HealthListResponse(statuses=statuses).SerializeToString()

    async def watch(self, stream: ServerStream) -> None:
        """Send the status, and then its changes."""
        request = parse_streamed(healthpb.HealthCheckRequest, await stream.receive() or b"")
        unknown, sent = _Response(status=_Response.SERVICE_UNKNOWN), None
        while True:
            changed = self._gate.refusal_changed
            status = unknown if request.service else self._status()
            if status != sent:
                await stream.send(status.SerializeToString())
            sent = status
            await changed.wait()
