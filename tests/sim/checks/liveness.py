"""Liveness check: without faults every kind of call succeeds at the first attempt.

That holds however slow links and disks are, as long as the election timeout allows for them.
"""

import trio

from tests.sim.checks.violations import Violation
from tests.sim.cluster import Cluster
from tests.sim.member import FaultyMember
from tests.sim.workloads.admin import take_snapshot
from tests.sim.workloads.rpc import ROOT, Connection
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.http import HTTPRequest

TTL = 1_000_000  # seconds, so that no lease expires during the check
REQUEST_TIMEOUTS = 60  # that all calls at one member may take together


async def check_liveness(cluster: Cluster, *members: FaultyMember) -> None:
    """Make every kind of call at these members, or at all.  Raises Violation."""
    for member in members or cluster.members:
        assert member.node is not None
        async with cluster.connect(member) as connection:
            calls = _Calls(cluster, connection, member)
            try:
                with trio.fail_after(REQUEST_TIMEOUTS * member.settings.request_timeout):
                    await calls.run()
            except (EtcdError, trio.TooSlowError) as error:
                raise Violation(
                    f"{connection.last_call} fails at {member.name} without a fault: {error!r}"
                ) from None


class _Calls:
    def __init__(self, cluster: Cluster, connection: Connection, member: FaultyMember) -> None:
        self._observer = cluster.observer
        assert member.node is not None
        self._connection = connection
        self._call = connection.call
        self._node = member.node
        self._name = f"liveness-{member.name}-{trio.current_time()}"
        self._key = self._name.encode()

    async def run(self) -> None:
        if self._node.parts.auth.enabled:
            await self._connection.log_in(*ROOT)
        lease = (await self._call("Lease/LeaseGrant", TTL=TTL)).ID
        await self._keys(lease)
        await self._lock_and_election(lease)
        await self._leases(lease)
        await self._maintenance()
        await self._call("Auth/RoleAdd", name=self._name)
        await self._call("Auth/RoleDelete", role=self._name)
        await self._health()

    def _expect(self, found: object, expected: object) -> None:
        if found != expected:
            raise Violation(f"{self._connection.last_call} returns {found}, not {expected}")

    async def _keys(self, lease: int) -> None:
        key = self._key
        revision = (await self._call("KV/Put", key=key, lease=lease)).header.revision
        self._expect((await self._call("KV/Range", key=key)).count, 1)
        read = await self._call("KV/Txn", success=[{"request_range": {"key": key}}])
        self._expect(read.responses[0].response_range.count, 1)
        create = {"create_request": {"key": key, "start_revision": revision}}
        async with self._connection.stream("Watch/Watch", create) as watch:
            self._expect((await watch.next()).canceled, False)
            self._expect([event.kv.key for event in (await watch.next()).events], [key])
        await self._call("KV/DeleteRange", key=key + b"/")
        self._observer.look()  # before the history is gone
        await self._call("KV/Compact", revision=revision, physical=True)

    async def _lock_and_election(self, lease: int) -> None:
        lock = await self._call("Lock/Lock", name=self._key, lease=lease)
        await self._call("Lock/Unlock", key=lock.key)
        won = await self._call("Election/Campaign", name=self._key, lease=lease)
        await self._call("Election/Resign", leader=won.leader)

    async def _leases(self, lease: int) -> None:
        self._expect((await self._connection.first("Lease/LeaseKeepAlive", ID=lease)).TTL, TTL)
        left = await self._call("Lease/LeaseTimeToLive", ID=lease, keys=True)
        self._expect(list(left.keys), [self._key])
        listed = await self._call("Lease/LeaseLeases")
        self._expect(lease in [status.ID for status in listed.leases], True)
        await self._call("Lease/LeaseRevoke", ID=lease)
        self._expect((await self._call("Lease/LeaseTimeToLive", ID=lease)).TTL, -1)

    async def _maintenance(self) -> None:
        await self._call("Cluster/MemberList", linearizable=True)
        self._expect(list((await self._call("Maintenance/Alarm")).alarms), [])
        self._expect(list((await self._call("Maintenance/Status")).errors), [])
        await self._call("Maintenance/Defragment")
        await self._call("Maintenance/HashKV")
        rows = await take_snapshot(self._connection)
        self._expect(self._key in [row.key for row in rows], True)

    async def _health(self) -> None:
        for path in ("/health", "/readyz", "/livez"):
            response = await self._node.web.handle(HTTPRequest("GET", path, ()))
            if response.status != 200:
                raise Violation(f"{path} fails without a fault: {response.body!r}")
