"""The Monitor service, which tells `ctl doctor` and the gRPC proxy what etcd's API does not.

These are RPCs because a client port serves no HTTP under --listen-client-http-urls, and the member
list does not name those URLs.
"""

from collections.abc import Awaitable, Callable

from trioetcd.actors.cluster.membership import Membership
from trioetcd.server.api.pipeline.permissions import Permissions
from trioetcd.server.api.pipeline.request_parser import parse_flat
from trioetcd.server.api.roster.connections import Roster
from trioetcd.server.api.roster.report import report
from trioetcd.server.peer.links import Links
from trioetcd.server.peer.protocol import VERSION
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.server.service import Registry, UnaryCall
from trioetcd.wire.http import HTTPRequest, HTTPResponse, not_found
from trioetcd.wire.pb import etcdserverpb, monitorpb
from trioetcd.wire.support.fan_out import ask_all

PROBE_SECONDS = 3.0  # for a voter's response; within the default timeout of a command
_SERVICE = "/monitorpb.Monitor"


class MonitorService:
    def __init__(
        self,
        own: int,
        membership: Membership,
        links: Links,
        permissions: Permissions,
        roster: Roster,
    ) -> None:
        # The node sets the page, which can be made only after all services.
        self.metrics_page: Callable[[HTTPRequest], Awaitable[HTTPResponse]] = not_found
        self._own = own
        self._membership = membership
        self._links = links
        self._permissions = permissions
        self._roster = roster

    def register(self, registry: Registry) -> None:
        registry.unary(f"{_SERVICE}/Metrics", self.metrics)
        registry.unary(f"{_SERVICE}/ProbeVoters", self.probe_voters)
        registry.unary(f"{_SERVICE}/Identify", self.identify)
        registry.unary(f"{_SERVICE}/Clients", self.clients)

    async def metrics(self, call: UnaryCall) -> bytes:
        await self._permissions.require_known(call.context)
        parse_flat(monitorpb.MetricsRequest, call)
        page = await self.metrics_page(HTTPRequest("GET", "/metrics"))
        return monitorpb.MetricsResponse(text=page.body.decode()).SerializeToString()

    async def identify(self, call: UnaryCall) -> bytes:
        caller = await self._permissions.require_known(call.context)
        parse_flat(monitorpb.IdentifyRequest, call)
        return monitorpb.IdentifyResponse(user=caller.username).SerializeToString()

    async def clients(self, call: UnaryCall) -> bytes:
        parse_flat(monitorpb.ClientsRequest, call)
        response = await report(self._roster)
        response.header.CopyFrom(self._header())
        return response.SerializeToString()

    async def probe_voters(self, call: UnaryCall) -> bytes:
        """A link counts as active for seconds after its last packet, so each one is tried."""
        await self._permissions.require_known(call.context)
        parse_flat(monitorpb.ProbeVotersRequest, call)
        reached = await ask_all(
            (voter.id for voter in self._membership.voters if voter.id != self._own),
            lambda voter: self._links.call_connected(voter, VERSION, b"", PROBE_SECONDS),
            ignoring=(EtcdError,),
        )
        response = monitorpb.ProbeVotersResponse(header=self._header(), reached=reached)
        return response.SerializeToString()

    def _header(self) -> etcdserverpb.ResponseHeader:
        return etcdserverpb.ResponseHeader(
            cluster_id=self._membership.cluster_id, member_id=self._own
        )
