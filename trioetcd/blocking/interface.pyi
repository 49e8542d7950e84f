"""The blocking client's types.  Made by scripts/generate/blocking.py; do not edit."""

import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from datetime import timedelta, tzinfo
from google.protobuf.message import Message
from os import PathLike
from trioetcd.blocking.handles import CallbackWatch, Lock
from trioetcd.client.auth import Access, AuthStatus, Permission
from trioetcd.client.cluster import Member
from trioetcd.client.errors import InvalidSettings, LeaseLost
from trioetcd.client.kv import Order
from trioetcd.client.lease import GrantedLease, TimeToLive
from trioetcd.client.maintenance import Alarm, KeysHash, MemberStatus, Quota, SavedSnapshot
from trioetcd.client.recipes.background import JobFunction, ScheduledJob
from trioetcd.client.recipes.cache import Change
from trioetcd.client.recipes.queue_store.failures import DeadLetter
from trioetcd.client.recipes.stm import Isolation
from trioetcd.client.transport.endpoints import Kind, Retry
from trioetcd.client.txn import AnyCondition, Deleted, Operation, Put, Txn
from trioetcd.client.values import AnyLease, Data, KeyValue, Listing, Value
from trioetcd.client.watch import Batch, WatchRange
from trioetcd.errors import EtcdError
from trioetcd.wire.grpc.client.channel import ChannelOptions
from trioetcd.wire.net.network import Network
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.tls.factory import TLSSettings
from types import TracebackType
from typing import Any, Generic, Self, TypeVar, overload

T = TypeVar("T")
A = TypeVar("A", bound=Message)

class Auth:
    """Users, roles and permissions.  Every method raises EtcdError, such as PermissionDenied."""
    def add_role(self, name: str) -> None:
        """Add a role, without any permission."""
    def add_user(self, name: str, password: str | None = None) -> None:
        """Add a user.  Without a password it needs a client certificate of that name."""
    def answers(self, path: str, request: Message, kind: Kind[A]) -> list[A]:
        """All responses of a streaming method, as a list.  Raises EtcdError."""
    def call(self, path: str, request: Message, kind: Kind[A], *, is_write: bool = False) -> A:
        """Call a method by path, such as "/etcdserverpb.KV/Range", with a response of class `kind`.

        A write is repeated only if no server can have seen it.  Raises EtcdError.
        """
    def change_password(self, name: str, password: str) -> None:
        """Change a user's password, which invalidates the user's tokens."""
    def delete_role(self, name: str) -> None:
        """Delete a role, and revoke it from all users."""
    def delete_user(self, name: str) -> None:
        """Delete a user.  Raises UserNotFound."""
    def disable(self) -> None:
        """Turn authentication off.  Users and roles are kept."""
    def enable(self) -> None:
        """Require a user for every call.  There must be a user `root` with the role `root`."""
    def grant(
        self,
        role: str,
        key: Data | None = None,
        *,
        access: Access,
        prefix: Data | None = None,
        end: Data = b"",
    ) -> None:
        """Let a role read or write a key, the keys from `key` up to `end`, or all with a prefix.

        A second grant of the same keys replaces the first.
        """
    def grant_role(self, user: str, role: str) -> None:
        """Give a user the permissions of a role."""
    def permissions(self, role: str) -> list[Permission]:
        """The permissions of a role."""
    def revoke(
        self, role: str, key: Data | None = None, *, prefix: Data | None = None, end: Data = b""
    ) -> None:
        """Revoke a permission.  The key range must be exactly the one that was granted."""
    def revoke_role(self, user: str, role: str) -> None:
        """Revoke a role from a user."""
    def roles(self) -> list[str]:
        """The names of all roles."""
    def roles_of(self, user: str) -> list[str]:
        """The names of a user's roles."""
    def status(self) -> AuthStatus:
        """Whether authentication is on."""
    def users(self) -> list[str]:
        """The names of all users."""

class Barrier:
    """A barrier: programs that `wait` continue when it is released."""
    def held(self, *, ttl: float = 30) -> AbstractContextManager[Lease]:
        """`with`: hold the barrier in the block.  It is released however the block ends.

        Raises:
            LeaseLost: the barrier is lost; the block was cancelled.
        """
    def hold(self, *, lease: AnyLease | None = None, lease_id: int = 0) -> int:
        """Make others wait, until `release`, or until the lease expires if one is given.

        Returns the revision at which the barrier was created.

        Raises:
            BarrierHeld: another program holds it.
        """
    def release(self) -> None:
        """Let all waiting programs continue."""
    def wait(self) -> None:
        """Wait until no program holds the barrier."""

class Cache:
    """A local copy of all keys with a prefix, in key order.

    `cache[key]`, `key in cache` and `len(cache)` work as for a dict, but it is not a Mapping:
    iteration yields each `KeyValue`, as for a `Listing`.  `keys()` and `items()` give the keys.

    After its block it keeps its last contents.  Reading it raises a RuntimeError once its client is
    closed, and in a forked child, where only the blocking client's cache opens itself again.  If it
    cannot be kept up to date, reading raises the error that has ended its block.

    Invariant: it equals the store at `revision`, as far as the prefix goes.
    """

    prefix: bytes
    revision: int
    def __contains__(self, key: Data) -> bool: ...
    def __getitem__(self, key: Data) -> KeyValue: ...
    def __iter__(self) -> Iterator[KeyValue]: ...
    def __len__(self) -> int: ...
    def changes(self) -> Iterator[Change]:
        """Iterate over changes from now on, until the block ends; from one task at a time.

        A slow reader gets only the last change of each key.
        """
    def close(self) -> None:
        """Wake all waiting tasks, since no more changes will come."""
    @overload
    def get(self, key: Data) -> KeyValue | None: ...
    @overload
    def get(self, key: Data, default: T) -> KeyValue | T: ...
    def items(self) -> list[tuple[bytes, KeyValue]]:
        """All pairs of key and `KeyValue`, in order.

        with client.cache("config/") as config:
            settings = {key.decode(): kv.text for key, kv in config.items()}
        """
    def keys(self) -> list[bytes]:
        """All keys, in order."""
    @property
    def staleness(self) -> float:
        """Seconds for which it has been out of touch with the cluster; 0 while changes arrive.

        A closed connection is noticed at once, a member without a leader within four election
        timeouts, and a server that has fallen silent within 11 s.
        """
    def take(self, batch: Batch) -> None:
        """Apply a batch of the watch, unless it is older than what `_poll_revision` has read.

        A listing may still be older, after the store was restored from a backup.
        """
    def text(self, key: Data, default: str = "") -> str:
        """A value as UTF-8; `default` if there is none."""
    def values(self) -> list[KeyValue]:
        """The values of all keys, in the order of the keys."""
    def wait_revision(self, revision: int) -> None:
        """Wait until the copy has this revision, or a later one.  After a write, pass the write's.

        Raises:
            trio.ClosedResourceError: the block of the cache has ended.
        """

class Client:
    """All calls to one cluster.  Created by `open_client`; any number of tasks may share it."""
    def answers(self, path: str, request: Message, kind: Kind[A]) -> list[A]:
        """All responses of a streaming method, as a list.  Raises EtcdError."""
    @property
    def auth(self) -> Auth:
        """Users, roles and permissions."""
    def barrier(self, name: Data) -> Barrier:
        """Let programs `wait` until the one that has the barrier `held()` releases it.

        with client.barrier("migration").held():
            client.put("schema", 7)
        client.barrier("migration").wait()  # in other programs
        """
    def cache(self, prefix: Data) -> AbstractContextManager[Cache]:
        """`with`: a copy of all keys with this prefix.  See `trioetcd.Client.cache`.

        In a forked child its first use waits up to a second for the current keys.  Until they
        arrive it has its parent's, and a growing `staleness`.
        """
    def call(self, path: str, request: Message, kind: Kind[A], *, is_write: bool = False) -> A:
        """Call a method by path, such as "/etcdserverpb.KV/Range", with a response of class `kind`.

        A write is repeated only if no server can have seen it.  Raises EtcdError.
        """
    @property
    def cluster(self) -> Cluster:
        """The members of the cluster."""
    def compact(self, revision: int, *, physical: bool = False) -> None:
        """Discard the history before `revision`.  `physical`: wait until it is removed on disk."""
    def count(self, prefix: Data) -> int:
        """The same as `count_prefix`."""
    def count_prefix(self, prefix: Data) -> int:
        """How many keys begin with `prefix`."""
    def delete(self, key: Data, *, previous: bool = False) -> Deleted:
        """Delete a key, if it exists.  `previous`: return its last value.

            if not (client.delete("color")).count:
                print("there was none")

        Raises:
            NotApplied, MaybeApplied: no server responded; see `trioetcd.errors`.
        """
    def delete_prefix(self, prefix: Data, *, previous: bool = False) -> Deleted:
        """Delete all keys that begin with `prefix`, in one revision."""
    def delete_range(self, start: Data, end: Data, *, previous: bool = False) -> Deleted:
        """Delete the keys in [`start`, `end`); only `start` if `end` is empty."""
    def double_barrier(self, name: Data, count: int) -> DoubleBarrier:
        """Let `count` programs start and finish together, each in a block `inside()`.

        with client.double_barrier("benchmark", 1).inside():
            print("all are there")
        """
    def get(self, key: Data, *, revision: int = 0, serializable: bool = False) -> KeyValue | None:
        """Read a key, currently or at `revision`; None if it does not exist.

            found = client.get("color")
            if found is not None:
                print(found.text, found.mod_revision)

        Raises:
            NoAnswer: no server responded.
            Compacted: `revision` has been compacted.
        """
    def get_from(self, key: Data, *, limit: int = 0, revision: int = 0) -> Listing:
        """This key and all after it, in order."""
    def get_prefix(
        self,
        prefix: Data,
        *,
        limit: int = 0,
        revision: int = 0,
        keys_only: bool = False,
        serializable: bool = False,
        order_by: Order = "key",
        descending: bool = False,
    ) -> Listing:
        """All keys that begin with `prefix`, in order; at most `limit` of them, if given.

            for kv in client.get_prefix("users/"):
                print(kv.key, kv.text)

        With `keys_only` the values are empty, and etcd 3.7 also omits `lease_id`.  For very many
        keys use `pages`.  Raises what `get` raises.
        """
    def grant_lease(self, ttl: float, lease_id: int = 0) -> GrantedLease:
        """A new lease that is not kept alive: its keys are deleted after `ttl` seconds.

            lease = client.grant_lease(3600)
            client.put("sessions/7", "anna", lease=lease)

        Raises:
            LeaseExists: a lease with this id exists.
        """
    def keep_alive_once(self, lease_id: AnyLease) -> int:
        """Renew a lease once; its TTL in seconds, or 0 if there is no such lease."""
    def keep_alive_response(self, lease_id: int) -> etcdserverpb.LeaseKeepAliveResponse:
        """Renew a lease once; the server's whole response."""
    def leader(self, name: Data) -> KeyValue | None:
        """The key of the current leader, with its value; None if there is none."""
    def leadership(
        self, name: Data, value: Value = b"", *, ttl: float = 60, wait: float = ...
    ) -> Lock:
        """A lock whose `value` others can see.  See `trioetcd.Client.leadership`."""
    def lease(self, ttl: float) -> AbstractContextManager[Lease]:
        """A lease of `ttl` seconds or more, for as long as the block runs; then revoked.

            with client.lease(ttl=10) as lease:
                client.put("workers/1", "busy", lease=lease)

        For a key that must come back after a lost lease, use `presence`.

        Raises:
            LeaseLost: it was revoked, or could not be kept alive; the block was cancelled.
            NoAnswer: no server responded to the grant.
        """
    def leases(self) -> list[int]:
        """The ids of all leases."""
    def lock(self, name: Data, *, ttl: float = 60, wait: float = ...) -> Lock:
        """A lock, for `with` or for `acquire` and `release`.  See `trioetcd.Client.lock`."""
    def log_in(self) -> None:
        """Authenticate now instead of with the first call.

        Raises:
            AuthFailed: the password is wrong.
        """
    @property
    def maintenance(self) -> Maintenance:
        """Status, alarms, defragmentation and snapshots of members."""
    def namespace(self, prefix: Data) -> Self:
        """A client whose keys are all stored below `prefix`.  It shares this client's connections.

        Closing it leaves this client open.
        """
    def observe(self, name: Data) -> Leaders:
        """Iterate over the leaders of an election: the current one, then each change.

        for leader in client.observe("chief"): ...
        """
    def pages(self, prefix: Data, *, page_keys: int = 1000, revision: int = 0) -> Pages:
        """All keys that begin with `prefix`, in pages, currently or at `revision`.

            for page in client.pages("users/"): ...

        Raises:
            Compacted: the revision was compacted during the iteration.
        """
    def presence(
        self, name: Data, value: Value = b"", *, ttl: float = 10
    ) -> AbstractContextManager[Presence]:
        """`with`: keep a key in the store while the block runs.

            with client.presence("services/web/1", "10.0.0.7:8080") as presence:
                presence.update("10.0.0.7:8081")

        The key expires `ttl` seconds after the program crashes.  It is written again after an
        outage of any length, a lost lease, a deletion or a restore from a backup; the block keeps
        running meanwhile, and `presence.is_there` reports the state.  If another program overwrites
        the key, it is left alone until it is deleted.  Each presence has its own lease.

        Raises:
            NoAnswer: no server responded on entry; or the client was closed.
            EtcdError: the server rejected the first write.
        """
    def priority_queue(
        self,
        name: Data,
        *,
        max_attempts: int | None = None,
        retry_delay: float | timedelta = 1.0,
        max_retry_delay: float | timedelta = 300.0,
    ) -> PriorityQueue:
        """A queue whose values have a priority, the lowest number first.  See `queue`.

        jobs = client.priority_queue("jobs")
        jobs.put("urgent", priority=1)
        """
    def put(
        self,
        key: Data,
        value: Value,
        *,
        lease: AnyLease | None = None,
        lease_id: int = 0,
        ttl: float | None = None,
        previous: bool = False,
    ) -> Put:
        """Write a key.  Numbers are written as text.  `previous`: return the previous value.

            client.put("sessions/7", "anna", ttl=30)
            with client.lease(ttl=10) as lease:
                client.put("workers/1", "busy", lease=lease)

        With `lease` the key is deleted when the lease expires.  With `ttl` it expires after that
        many seconds, or up to 5 % later (at least 1 s, at most 60 s): keys that expire at about the
        same time share a lease, so do not revoke or renew it.

        Raises:
            NotApplied, MaybeApplied: no server responded; see `trioetcd.errors`.
            LeaseNotFound: the lease has expired or was revoked.
        """
    def queue(
        self,
        name: Data,
        *,
        max_attempts: int | None = None,
        retry_delay: float | timedelta = 1.0,
        max_retry_delay: float | timedelta = 300.0,
    ) -> Queue:
        """A queue, first in, first out: `put`, `get`, and `take()` for the duration of a block.

            jobs = client.queue("jobs", max_attempts=5)
            jobs.put("resize a.png")
            with jobs.take() as job:  # it is tried again if the block fails
                print(job.text, job.attempt)

        A failed item waits for `retry_delay` seconds while other items pass.  The delay doubles
        with each failure, up to `max_retry_delay`.  After `max_attempts` failures the item moves
        to the queue's `dead_letters`; without that limit it is retried for ever.  These arguments
        are not stored, so give all workers the same ones.
        """
    def range(
        self,
        start: Data,
        end: Data,
        *,
        limit: int = 0,
        revision: int = 0,
        keys_only: bool = False,
        serializable: bool = False,
        order_by: Order = "key",
        descending: bool = False,
        min_mod_revision: int = 0,
        max_mod_revision: int = 0,
        min_create_revision: int = 0,
        max_create_revision: int = 0,
    ) -> Listing:
        """The keys from `start` up to but excluding `end`; only `start` if `end` is empty.

        Keys outside the bounds on revisions are left out, but counted; 0: no bound.
        """
    def revoke_lease(self, lease_id: AnyLease) -> None:
        """Revoke a lease, and delete its keys.  Raises LeaseNotFound."""
    def run_on_schedule(
        self,
        name: Data,
        function: JobFunction,
        *,
        every: float | timedelta | None = None,
        cron: str | None = None,
        timezone: str | tzinfo | None = None,
        offset: float | timedelta = 0,
        ttl: float = 10,
        clock: Callable[[], float] | None = None,
    ) -> ScheduledJob:
        """Run a function on a `schedule` in the background, until the client closes.

            def write_report(run):
                print("the report for", run.due)

            client.run_on_schedule("jobs/nightly", write_report, cron="0 3 * * *")

        The call returns at once, and needs no server.  The job waits through any outage, and
        continues after an exception of the function, which goes to the logger `trioetcd.client`.

        The function gets the `Run` if it requires an argument.  A plain function runs on a thread.
        The Trio and asyncio clients also accept an async function, which runs in the event loop,
        and is cancelled when its lease is lost or the client closes.

        Raises:
            ValueError: the times or the time zone are invalid.
            TypeError: the function cannot be called as described.
        """
    def schedule(
        self,
        name: Data,
        every: float | timedelta | None = None,
        *,
        cron: str | None = None,
        timezone: str | tzinfo | None = None,
        offset: float | timedelta = 0,
        ttl: float = 10,
        clock: Callable[[], float] | None = None,
    ) -> Schedule:
        """Iterate over the runs of a job that is due periodically.  Each run goes to one worker.

            for period in client.schedule("jobs/report", every=3600):
                with period as run:  # waits until this worker has a run
                    print("the report for", run.due, "with token", run.token)

        With `every`, periods begin `offset` after the multiples of `every` since 1970 (UTC); both
        are seconds or timedeltas.  With `cron`, such as "0 3 * * *", they begin at the expression's
        times in `timezone`, such as "Europe/Berlin"; the default is UTC.  A job with a fixed time
        of day runs once on the days when the clocks change.

        The current period is due until it has a run, but a new cron schedule waits for its first
        time.  The time comes from `clock`: `time.time`, or the virtual time in a test.

        No period is run twice, and a run waits for the end of the previous one.  A run whose block
        raises, or whose worker dies, is not repeated, and missed periods are not made up for; the
        next `Run` reports both.  A dead worker holds up the next run for `ttl` seconds at most.

        A lost lease cancels the block.  That, and a `NoAnswer` in the block, is logged, and the
        loop continues, also through outages.  The keys are `name/last` and `name/running`.

        Raises:
            NoAnswer: no server responded to the first request.
            EtcdError: the server rejected a request.
            ValueError: the times or the time zone are invalid.
            RuntimeError: the previous item of the loop was not entered with `with`.
        """
    def settings(self, prefix: Data, kind: type[T]) -> AbstractContextManager[Settings[T]]:
        """`with`: the keys with this prefix as one object.  See `trioetcd.Client.settings`.

        In a forked child it behaves like a `cache`; while the keys are invalid it has its parent's.
        """
    def stm(
        self,
        function: Callable[[STM], T],
        *,
        isolation: Isolation = "serializable-snapshot",
        attempts: int = 1000,
    ) -> T:
        """Run a function of reads and writes as one transaction, and return what it returns.

            async def count(stm):
                stm.put("visits", int(stm.text("visits", "0")) + 1)

            client.stm(count)

        The function runs again after a conflict, so it must have no effects other than through its
        STM.  `isolation`: see `Isolation`.

        Raises:
            Conflict: all `attempts` conflicted with other writers.
            MaybeApplied: it is not known whether the writes were applied.
        """
    def terms(self, name: Data, value: Value = b"", *, ttl: float = 60) -> Terms:
        """Iterate over leaderships without end, for long-running programs.

            for term in client.terms("scheduler", "node-1", ttl=10):
                with term as leader:
                    print("we lead, with token", leader.token)
                    trio.sleep_forever()  # cancelled when we do not lead any more

        A term ends when its block exits, when the leadership is lost (which cancels the block), or
        with `NoAnswer`.  In each case the loop continues, and campaigns again as soon as a server
        responds; `break` leaves it.  An earlier leader may have been cancelled in the middle of its
        writes, so read the state before continuing its work.

        Raises:
            NoAnswer: no server responded to the first campaign.
            EtcdError: the server rejected a request.
            RuntimeError: the previous item of the loop was not entered with `with`.
        """
    def text(
        self, key: Data, default: str = "", *, revision: int = 0, serializable: bool = False
    ) -> str:
        """A key's value as UTF-8; `default` if there is none.

        size = int(client.text("config/size", "10"))
        """
    def time_to_live(self, lease_id: AnyLease, *, keys: bool = False) -> TimeToLive:
        """How long a lease has left; with `keys` also which keys it has."""
    def txn(
        self,
        when: Sequence[AnyCondition] = (),
        then: Sequence[Operation] = (),
        otherwise: Sequence[Operation] = (),
    ) -> Txn:
        """Do `then` if all conditions hold, else `otherwise`, in one revision.

            done = client.txn(
                when=[op.key("stock").value == 3],
                then=[op.put("stock", 2)],
                otherwise=[op.get("stock")],
            )
            if not done.succeeded:
                print("there are", done.text("stock", "none"))

        Conditions and operations come from `trioetcd.op`.

        Raises:
            NotApplied, MaybeApplied: no server responded; see `trioetcd.errors`.
        """
    def watch(
        self,
        key: Data | None = None,
        *,
        prefix: Data | None = None,
        end: Data = b"",
        start_revision: int = 0,
        previous: bool = False,
        progress: bool = False,
        relist: bool = False,
        puts: bool = True,
        deletes: bool = True,
    ) -> Watch:
        """Watch a key, the keys from `key` up to `end`, or all with a prefix.

            with client.watch(prefix="config/") as batches:
                for batch in batches:
                    for event in batch:
                        print(event.kind, event.key, event.text)

        It starts at `start_revision`, or when the block is entered.  With `relist` the first batch
        is a listing of the current keys, and so is a later batch if events were lost to compaction;
        without `relist` that loss raises `WatchCompacted`.

        `previous`: events include the previous value.  `progress`: periodic batches without events
        report the store's revision; `Watch.ask_progress` requests one.  `puts=False` and
        `deletes=False` filter out those events.
        """
    def watch_responses(self, wanted: WatchRange) -> WatchResponses:
        """The same as `watch`, but the items are the server's messages."""
    def with_timeout(self, seconds: float | None) -> Self:
        """A client with another `timeout`, or with none.  It shares this client's connections."""
    def __enter__(self) -> Self: ...
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None: ...
    def close(self) -> None:
        """Cancel all blocks and calls, revoke their leases, and reject later calls."""
    def watch_callback(
        self,
        callback: Callable[[Batch], object],
        key: Data | None = None,
        *,
        on_error: Callable[[Exception], object] | None = None,
        **options: Any,
    ) -> CallbackWatch:
        """Call `callback(batch)` on another thread for each change; see `CallbackWatch`.

        `key` and the `options`, such as `prefix`, are those of `watch`.
        """

class Cluster:
    """The members of the cluster.  Every method raises EtcdError, such as UnhealthyCluster."""
    def add(self, *peer_urls: str, learner: bool = False, auto_promote: bool = False) -> Member:
        """Add a member, which is started afterwards.

        With `auto_promote` the learner becomes a voter once it has caught up.  etcd, and trioetcd
        before 0.3, refuse that with the status UNIMPLEMENTED and add no member.
        """
    def answers(self, path: str, request: Message, kind: Kind[A]) -> list[A]:
        """All responses of a streaming method, as a list.  Raises EtcdError."""
    def call(self, path: str, request: Message, kind: Kind[A], *, is_write: bool = False) -> A:
        """Call a method by path, such as "/etcdserverpb.KV/Range", with a response of class `kind`.

        A write is repeated only if no server can have seen it.  Raises EtcdError.
        """
    def members(self, *, linearizable: bool = True) -> list[Member]:
        """All members; with `linearizable=False` from one member's local state."""
    def promote(self, member_id: int) -> None:
        """Promote a learner that has caught up to a voting member."""
    def remove(self, member_id: int) -> None:
        """Remove a member permanently.  It exits, and its data cannot be used again."""
    def update(self, member_id: int, *peer_urls: str) -> None:
        """Change the URLs at which other members reach this one."""

class DoubleBarrier:
    """A barrier that `count` programs enter together and leave together."""
    def inside(self, *, ttl: float = 30, wait: float = ...) -> AbstractContextManager[Lease]:
        """`with`: enter when all programs have arrived, and exit when all have finished.

        Raises:
            BarrierFull: `count` programs are there already.
            NotAcquired: not all programs came within `wait` seconds.
            LeaseLost: the lease is lost; the block was cancelled.
        """

class Hold:
    """A lock that is held, or a leadership.

    `token` is a fencing token, which increases from holder to holder.  Send it with writes to the
    guarded resource, so that a delayed write with an older token can be rejected.
    """

    key: bytes
    token: int
    lease: Lease
    def proclaim(self, value: Value) -> None:
        """Change the value that others see.

        Raises:
            ElectionNotLeader: the leadership is lost.
        """
    @property
    def is_lost(self) -> bool:
        """Whether the lease has expired or may expire soon: stop the work that depends on it."""

class Job:
    """A value that was taken out of a queue, for as long as the block runs."""

    value: bytes
    token: int
    key: bytes
    lease: Lease
    attempt: int
    @property
    def text(self) -> str:
        """The value as UTF-8."""
    @property
    def is_lost(self) -> bool:
        """Whether the lease has expired or may expire soon: stop the work that depends on it."""

class Leaders:
    """Iterate over the leaders of an election, with `with` or without.

    An item comes for each change of the leader or its value; of quick changes only the last.
    """
    def __enter__(self) -> Self: ...
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None: ...
    def __iter__(self) -> Self: ...
    def __next__(self) -> KeyValue: ...
    def aclose(self) -> None: ...
    def start(self) -> None:
        """Open the stream without a `with` block.  `close` ends it."""
    def close(self) -> None:
        """Stop the iteration.  Any thread may call it: a loop that waits for an item then ends."""

class Lease:
    """A lease that is kept alive while its block runs.  `scope` is the block's cancel scope."""

    id: int
    ttl: float
    key: bytes
    lost_because: str
    def lose(self, why: str) -> None:
        """Cancel the block."""
    def loss(self) -> LeaseLost:
        """The error for a block whose lease was lost."""
    @property
    def remaining(self) -> float:
        """Seconds until the block is cancelled, if no keep-alive succeeds; 0 once it is lost."""
    def renewed(self, sent_at: float, ttl: float) -> None:
        """Note that the server has confirmed a keep-alive sent at this (Trio) time."""
    def run_out(self) -> None:
        """Cancel the block when `ends_at` is reached."""
    @property
    def is_lost(self) -> bool:
        """Whether the lease has expired or may expire soon: stop the work that depends on it."""

class Maintenance:
    """Maintenance calls.  Every method raises EtcdError.

    `endpoint` is one of the URLs that the client was opened with; without it any member is asked.
    """
    def alarms(self) -> list[Alarm]:
        """The alarms of all members.  While there is one, writes are refused."""
    def answers(self, path: str, request: Message, kind: Kind[A]) -> list[A]:
        """All responses of a streaming method, as a list.  Raises EtcdError."""
    def call(self, path: str, request: Message, kind: Kind[A], *, is_write: bool = False) -> A:
        """Call a method by path, such as "/etcdserverpb.KV/Range", with a response of class `kind`.

        A write is repeated only if no server can have seen it.  Raises EtcdError.
        """
    def defragment(self, endpoint: str | None = None) -> None:
        """Defragment one member's database, which returns free space to the file system."""
    def disarm(self, alarm: Alarm) -> None:
        """Clear an alarm.  It comes back if its cause persists."""
    def hash_keys(self, revision: int = 0, endpoint: str | None = None) -> KeysHash:
        """A hash of all keys and their history up to `revision`; 0 means the current revision."""
    def move_leader(self, member_id: int, endpoint: str | None = None) -> None:
        """Transfer the leadership to another member.  `endpoint` must be the leader's."""
    def quotas(self) -> list[Quota]:
        """All quotas with their current use, ordered by prefix."""
    def remove_quota(self, prefix: Data) -> None:
        """Remove the quota of a prefix.  It is refused with NOT_FOUND if there is none."""
    def save_snapshot(
        self,
        path: str | PathLike[str],
        *,
        endpoint: str | None = None,
        progress: Callable[[int, int], None] | None = None,
    ) -> SavedSnapshot:
        """Write the database of one member to a file, which etcdctl and etcdutl can restore.

        The file is named `PATH.part` until it is complete, verified and synced.  `progress` is
        called with the bytes received and the total.

        Raises:
            SnapshotDamaged: the data is truncated or fails its checksum.
            OSError: the file cannot be written.
        """
    def set_quota(
        self, prefix: Data, *, max_bytes: int | None = None, max_keys: int | None = None
    ) -> Quota:
        """Limit the keys with a prefix; a write beyond a limit raises `QuotaExceeded`.

        It replaces both limits of the prefix, and None is no limit.  Only root manages quotas, and
        Go's etcd has none.  Raises ValueError: a limit is negative.
        """
    def snapshot(self, endpoint: str | None = None) -> AbstractContextManager[SnapshotChunks]:
        """`with`: read the database of one member, in chunks.

        with client.maintenance.snapshot() as chunks:
            for chunk in chunks: ...

        Raises:
            SnapshotDamaged: the data is truncated or fails its checksum; raised at the end.
        """
    def status(self, endpoint: str | None = None) -> MemberStatus:
        """The state of one member.  Raises ValueError: the client has no such endpoint."""

class Pages:
    """Iterate over listings of one revision, from one task at a time, also after a cancellation.

    If the server has RangeStream (etcd 3.7, trioetcd), all pages but the first come in one stream,
    which the server pauses while the program does not read.  Otherwise, and after a broken stream,
    each page is a separate range request.

    The `count` of a page is the number of keys from its first one on; `total` stays the same.

    Invariant: all keys before `_next` were returned or are in `_ready`.
    """
    def __enter__(self) -> Self: ...
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None: ...
    def __iter__(self) -> Self: ...
    def __next__(self) -> Listing: ...
    def aclose(self) -> None:
        """Never waits."""
    @property
    def total(self) -> int:
        """The number of keys on all pages; 0 until the first page is there."""
    def start(self) -> None:
        """Open the stream without a `with` block.  `close` ends it."""
    def close(self) -> None:
        """Stop the iteration.  Any thread may call it: a loop that waits for an item then ends."""

class Presence:
    """A key that a program keeps in the store, under a lease, or several in succession."""

    key: bytes
    value: bytes
    ttl: float
    error: EtcdError | None
    def close(self) -> None:
        """Wake all waiting tasks, since the key is not written any more."""
    @property
    def is_there(self) -> bool:
        """Whether the key has its value, as far as is known."""
    def run(self) -> None:
        """Keep the key until cancelled.

        Raises:
            EtcdError: the key could not be put for the first time, or the client was closed.
        """
    def update(self, value: Value) -> None:
        """Change the value, and wait until the key has it.

        It waits through outages, and while another program owns the key.  A timeout stops the
        waiting; the new value is still written.

        Raises:
            trio.ClosedResourceError: the block has ended.
        """
    def wait_there(self) -> None:
        """Wait until the key has its value.  Raises what `update` raises."""

class PriorityQueue:
    """The lowest number first; among equals first in, first out."""
    def dead_count(self) -> int:
        """The number of dead letters."""
    def dead_letters(
        self, *, limit: int = 0, after: DeadLetter | str | None = None
    ) -> list[DeadLetter]:
        """The items that have had their `max_attempts`, in the order of their last attempts.

        To read a long list in pages, give a `limit`, and the last letter of a page as `after`.
        """
    def discard(self, letter: DeadLetter | str) -> bool:
        """Delete a dead letter, or the one with this id.  Returns False if there is none."""
    def get(self, *, wait: float = ...) -> bytes:
        """Wait for the next value that no worker has claimed, and remove it.

        Raises:
            NotAcquired: there was none within `wait` seconds.
            MaybeApplied: a value may be gone, and no other program has it.
        """
    def length(self) -> int:
        """The number of values, including those that are claimed or wait for a retry."""
    def put(self, value: Value, priority: int = 0) -> None:
        """Add a value; priorities go from 0, the first, to 65,535.

        Raises MaybeApplied: it may be in the queue.
        """
    def requeue(self, letter: DeadLetter | str) -> bool:
        """Move a dead letter, or the one with this id, to the end of the queue.

        Its attempts are counted from 1 again.  Returns False if there is no such letter, so the
        call is safe to repeat.
        """
    def take(self, *, ttl: float = 30, wait: float = ...) -> AbstractContextManager[Job]:
        """`with`: wait for the next unclaimed value, and claim it while the block runs.

        The value is removed when the block exits normally.  If the block raises or is cancelled,
        or its lease is lost, the attempt has failed: a worker gets the value again after a delay,
        unless it has had its `max_attempts`.  The block's exception propagates.

        Raises:
            NotAcquired: there was none within `wait` seconds.
            LeaseLost: the value is lost to another worker; the block was cancelled.
        """

class Queue:
    """First in, first out."""
    def dead_count(self) -> int:
        """The number of dead letters."""
    def dead_letters(
        self, *, limit: int = 0, after: DeadLetter | str | None = None
    ) -> list[DeadLetter]:
        """The items that have had their `max_attempts`, in the order of their last attempts.

        To read a long list in pages, give a `limit`, and the last letter of a page as `after`.
        """
    def discard(self, letter: DeadLetter | str) -> bool:
        """Delete a dead letter, or the one with this id.  Returns False if there is none."""
    def get(self, *, wait: float = ...) -> bytes:
        """Wait for the next value that no worker has claimed, and remove it.

        Raises:
            NotAcquired: there was none within `wait` seconds.
            MaybeApplied: a value may be gone, and no other program has it.
        """
    def length(self) -> int:
        """The number of values, including those that are claimed or wait for a retry."""
    def put(self, value: Value) -> None:
        """Add a value at the end.  Raises MaybeApplied: it may be in the queue."""
    def requeue(self, letter: DeadLetter | str) -> bool:
        """Move a dead letter, or the one with this id, to the end of the queue.

        Its attempts are counted from 1 again.  Returns False if there is no such letter, so the
        call is safe to repeat.
        """
    def take(self, *, ttl: float = 30, wait: float = ...) -> AbstractContextManager[Job]:
        """`with`: wait for the next unclaimed value, and claim it while the block runs.

        The value is removed when the block exits normally.  If the block raises or is cancelled,
        or its lease is lost, the attempt has failed: a worker gets the value again after a delay,
        unless it has had its `max_attempts`.  The block's exception propagates.

        Raises:
            NotAcquired: there was none within `wait` seconds.
            LeaseLost: the value is lost to another worker; the block was cancelled.
        """

class Run:
    """The run of a scheduled job for one period, for as long as the block runs."""

    due: float
    missed: int
    previous_finished: bool
    token: int
    key: bytes
    lease: Lease
    @property
    def is_lost(self) -> bool:
        """Whether the lease has expired or may expire soon: stop the work that depends on it."""

class STM:
    """One attempt of a transaction; the argument of the function passed to `Client.stm`.

    `get` and `text` read from the server.  `put` and `delete` are buffered until the commit.
    """
    def beaten_to(self, changed: dict[bytes, Listing]) -> bytes:
        """The key of a conflict: the first that changed since it was read, or one written."""
    def commit(self) -> dict[bytes, Listing] | None:
        """Commit.  Returns None on success, else the current state of the keys that were read."""
    def delete(self, key: Data) -> None:
        """Delete a key at the end of the attempt."""
    def get(self, key: Data) -> bytes | None:
        """A key's value as this attempt has written or first read it; None if there is none."""
    def put(
        self,
        key: Data,
        value: Value,
        *,
        lease: AnyLease | None = None,
        lease_id: int = 0,
        ttl: float | None = None,
    ) -> None:
        """Write a key at the end of the attempt.  `ttl` is as for `Client.put`."""
    def text(self, key: Data, default: str = "") -> str:
        """The value as UTF-8; `default` if there is none."""

class Schedule:
    """An endless iterator of blocks: each begins when this worker has claimed a due run."""
    def __iter__(self) -> Self: ...
    def __next__(self) -> AbstractContextManager[Run]: ...

class Settings(Generic[T]):
    """The keys with a prefix as one object, which is replaced whenever they change.

    Invariant: `current` is what the keys were at one revision, or its parent's after a fork.
    """
    def changes(self) -> Iterator[T]:
        """Iterate over new valid settings until the block ends; a slow reader gets the latest."""
    @property
    def current(self) -> T:
        """The last valid settings.  Read it once for fields that belong together.

        It sends no request, and raises what a `Cache` raises.
        """
    @property
    def error(self) -> InvalidSettings | None:
        """Why the keys in the store are not used; None if `current` has them."""
    @property
    def staleness(self) -> float:
        """Seconds for which changes could not arrive; see `Cache.staleness`."""
    def wait_revision(self, revision: int) -> None:
        """Wait until `current` or `error` reflect this revision.  After a write, pass the write's.

        Raises:
            trio.ClosedResourceError: the block has ended.
        """

class SnapshotChunks:
    """Iterate over the bytes, in order.  The digest is checked before the iteration ends.

    The last 32 bytes are the SHA-256 of all bytes before them, and are part of the file.
    """

    received_bytes: int
    total_bytes: int
    version: str
    def __iter__(self) -> Self: ...
    def __next__(self) -> bytes: ...
    def begin(self) -> None:
        """Wait for the first bytes.  Raises EtcdError if the server refuses."""

class Terms:
    """An endless iterator of terms: each item is a block that begins when this program leads."""
    def __iter__(self) -> Self: ...
    def __next__(self) -> AbstractContextManager[Hold]: ...

class Watch:
    """Iterate over batches in the block of `Client.watch`, from one task at a time."""

    next_revision: int
    def __enter__(self) -> Self: ...
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None: ...
    def __iter__(self) -> Self: ...
    def __next__(self) -> Batch: ...
    def aclose(self) -> None: ...
    def ask_progress(self) -> None:
        """Request a batch with the store's current revision, even if nothing has changed.

        It arrives among the other batches.  Most servers drop the request while the watch is
        catching up, so it is repeated.  Go's etcd before 3.4.31 and 3.5.13 may respond ahead of
        events in flight (etcd #15220); those events are still delivered.
        """
    def once(self) -> Batch:
        """Wait for the first item, also through outages of any length, and close the watch."""
    def start(self) -> None:
        """Open the stream without a `with` block.  `close` ends it."""
    def close(self) -> None:
        """Stop the iteration.  Any thread may call it: a loop that waits for an item then ends."""

class WatchResponses:
    """A watch that returns the server's messages as they are, without listings."""

    next_revision: int
    farewell: etcdserverpb.WatchResponse | None
    def __enter__(self) -> Self: ...
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None: ...
    def __iter__(self) -> Self: ...
    def __next__(self) -> etcdserverpb.WatchResponse: ...
    def aclose(self) -> None: ...
    def ask_progress(self) -> None:
        """Request a batch with the store's current revision, even if nothing has changed.

        It arrives among the other batches.  Most servers drop the request while the watch is
        catching up, so it is repeated.  Go's etcd before 3.4.31 and 3.5.13 may respond ahead of
        events in flight (etcd #15220); those events are still delivered.
        """
    def once(self) -> etcdserverpb.WatchResponse:
        """Wait for the first item, also through outages of any length, and close the watch."""
    def start(self) -> None:
        """Open the stream without a `with` block.  `close` ends it."""
    def close(self) -> None:
        """Stop the iteration.  Any thread may call it: a loop that waits for an item then ends."""

def open_client(
    *urls: str,
    user: str = "",
    password: str | Callable[[], str] = "",
    token: str = "",
    tls: TLSSettings | None = None,
    allow_plain: bool = False,
    timeout: float | None = None,
    network: Network | None = None,
    retry: Retry | None = None,
    options: ChannelOptions | None = None,
    rng: random.Random | None = None,
) -> Client:
    """A client of the cluster at these URLs.  Accepts the arguments of `trioetcd.open_client`.

    Any thread may use it, inside `with` or without it.  It connects with the first call; a process
    that is forked later gets connections of its own.

    Raises:
        BadURL: a URL is malformed, or is `http` although `tls` is set without `allow_plain`; or
            `HTTPS_PROXY` is unusable, and all URLs need it.
    """
