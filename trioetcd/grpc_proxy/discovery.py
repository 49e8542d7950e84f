"""How the proxy learns of members, and how clients learn of proxies.

The registration has the keys and values of Go's proxy, so both kinds can share a prefix.
Source: etcd server/proxy/grpcproxy (register.go, cluster.go); client/v3/naming/endpoints.
"""

import json
from contextlib import suppress

import trio

from trioetcd.client.transport.endpoints import decoded
from trioetcd.client.transport.known_cluster import voter_addresses
from trioetcd.client.values import prefix_end
from trioetcd.grpc_proxy import renewals
from trioetcd.grpc_proxy.metadata import forwarded
from trioetcd.grpc_proxy.upstream import Upstream, send
from trioetcd.wire.errors import EtcdError, PermissionDenied, UserEmpty
from trioetcd.wire.grpc.server.service import UnaryCall
from trioetcd.wire.net.network import Address
from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.support.log import Log

MEMBER_LIST = "/etcdserverpb.Cluster/MemberList"
REGISTER_RETRY_SECONDS = 1.0
DEREGISTER_SECONDS = 1.0  # for which a proxy that stops tries to remove its key


async def synchronize_endpoints(upstream: Upstream, interval: float, log: Log) -> None:
    """Take the endpoints from the cluster's member list, every `interval` seconds."""
    known: list[Address] = []
    needs_tls = all(address.secure for address in upstream.members)
    while True:
        await trio.sleep(interval)
        try:
            response = decoded(pb.MemberListResponse, await upstream.call(MEMBER_LIST, b""))
        except EtcdError as error:
            log.warning("failed to synchronize endpoints", error=str(error))
            continue
        if found := [one for one in voter_addresses(response) if one.secure or not needs_tls]:
            upstream.set_endpoints(found)
            if found != known:
                known = found
                log.info("synchronized endpoints", endpoints=list(map(str, found)))


class Advertisement:
    """Presents proxies as the cluster's members, so that clients which synchronize stay on them."""

    def __init__(self, upstream: Upstream, name: str, url: str, prefix: bytes, log: Log) -> None:
        """The proxies' keys begin with `prefix`.  If it is empty, only this proxy is listed."""
        self._upstream = upstream
        self._name = name
        self._url = url
        self._prefix = prefix
        self._log = log
        self._lease = 0

    async def member_list(self, call: UnaryCall) -> bytes:
        """The registered proxies, if the caller may read their keys; otherwise this proxy."""
        response = pb.MemberListResponse(header=pb.ResponseHeader())
        if self._prefix:
            end = prefix_end(self._prefix)
            request = pb.RangeRequest(key=self._prefix, range_end=end, serializable=True)
            with suppress(PermissionDenied, UserEmpty):
                found = await self._upstream.call(
                    "/etcdserverpb.KV/Range", request.SerializeToString(), forwarded(call.context)
                )
                values = (one.value for one in decoded(pb.RangeResponse, found).kvs)
                response.members.extend(filter(None, map(_member_of, values)))
        if not response.members:
            response.members.add(name=self._name, clientURLs=[self._url])
        return response.SerializeToString()

    async def register(self, ttl: int) -> None:
        """Keep this proxy's key until cancelled.  If it cannot be removed then, it expires."""
        try:
            await self._keep_key(ttl)
        finally:
            with trio.move_on_after(DEREGISTER_SECONDS) as scope, suppress(EtcdError):
                scope.shield = True
                request = pb.LeaseRevokeRequest(ID=self._lease).SerializeToString()
                await self._upstream.call("/etcdserverpb.Lease/LeaseRevoke", request)

    async def _keep_key(self, ttl: int) -> None:
        logged = ""
        while True:
            try:
                await self._put_key(ttl)
                logged = ""
                await self._renew(ttl)
            except EtcdError as error:
                if logged != str(error):
                    logged = str(error)
                    self._log.warning("failed to keep the proxy registered", error=logged)
            await trio.sleep(min(REGISTER_RETRY_SECONDS, ttl / 3))

    async def _put_key(self, ttl: int) -> None:
        grant = pb.LeaseGrantRequest(TTL=ttl).SerializeToString()
        granted = await self._upstream.call("/etcdserverpb.Lease/LeaseGrant", grant)
        self._lease = decoded(pb.LeaseGrantResponse, granted).ID
        value = _json({"Op": 0, "Addr": self._url, "Metadata": _json({"name": self._name})})
        key = self._prefix + self._url.encode()
        put = pb.PutRequest(key=key, value=value.encode(), lease=self._lease)
        await self._upstream.call("/etcdserverpb.KV/Put", put.SerializeToString())
        self._log.info("registered session with lease", addr=self._url, lease_ttl=ttl)

    async def _renew(self, ttl: int) -> None:
        """Return when the lease has expired.  Raises EtcdError."""
        async with self._upstream.stream(renewals.PATH, ()) as stream:
            while True:
                await trio.sleep(ttl / 3)
                await send(stream, pb.LeaseKeepAliveRequest(ID=self._lease).SerializeToString())
                if decoded(pb.LeaseKeepAliveResponse, await stream.receive() or b"").TTL <= 0:
                    return


def _json(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))


def _member_of(value: bytes) -> pb.Member | None:
    """None if the value is not a proxy's registration."""
    try:
        record = json.loads(value)
        return pb.Member(name=json.loads(record["Metadata"])["name"], clientURLs=[record["Addr"]])
    except ValueError, KeyError, TypeError:
        return None
