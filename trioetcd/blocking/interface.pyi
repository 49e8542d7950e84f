"""The blocking client's types.  Made by scripts/generate/blocking.py; do not edit."""

import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from google.protobuf.message import Message
from os import PathLike
from trioetcd.client.auth import Access, AuthStatus, Permission
from trioetcd.client.cluster import Member
from trioetcd.client.errors import LeaseLost
from trioetcd.client.kv import Order
from trioetcd.client.lease import GrantedLease, TimeToLive
from trioetcd.client.maintenance import Alarm, KeysHash, MemberStatus, SavedSnapshot
from trioetcd.client.recipes.cache import Change
from trioetcd.client.recipes.stm import Isolation
from trioetcd.client.transport.endpoints import Kind, Retry
from trioetcd.client.txn import Condition, Deleted, Operation, Put, Txn
from trioetcd.client.values import AnyLease, Data, KeyValue, Listing, Value
from trioetcd.client.watch import Batch, WatchRange
from trioetcd.errors import EtcdError
from trioetcd.wire.grpc.client.channel import ChannelOptions
from trioetcd.wire.net.network import Network
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.tls.factory import TLSSettings
from types import TracebackType
from typing import Self, TypeVar, overload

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
        """Any method, by its path, such as "/etcdserverpb.KV/Range"; its answer's class is `kind`.

        A write is repeated only if no server can have seen it.  Raises EtcdError.
        """
    def change_password(self, name: str, password: str) -> None:
        """Change a user's password, which ends all tokens of that user."""
    def delete_role(self, name: str) -> None:
        """Delete a role, and take it from all users."""
    def delete_user(self, name: str) -> None:
        """Delete a user.  Raises UserNotFound."""
    def disable(self) -> None:
        """Let every client do everything again.  Users and roles stay."""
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
        """Take back a grant.  The keys must be those of the grant, not some of them."""
    def revoke_role(self, user: str, role: str) -> None:
        """Take a role back from a user."""
    def roles(self) -> list[str]:
        """The names of all roles."""
    def roles_of(self, user: str) -> list[str]:
        """The names of a user's roles."""
    def status(self) -> AuthStatus:
        """Whether authentication is on."""
    def users(self) -> list[str]:
        """The names of all users."""

class Barrier:
    """A barrier: programs that `wait` go on when it is released."""
    def held(self, *, ttl: int = 30) -> AbstractContextManager[Lease]:
        """`with`: hold the barrier in the block.  It is released however the block ends.

        Raises:
            LeaseLost: the barrier is lost; the block was cancelled.
        """
    def hold(self, *, lease: AnyLease | None = None, lease_id: int = 0) -> int:
        """Make others wait, until `release`, or until the lease ends if one is given.

        Returns the revision at which the barrier was made.

        Raises:
            BarrierHeld: another program holds it.
        """
    def release(self) -> None:
        """Let all waiting programs go on."""
    def wait(self) -> None:
        """Wait until no program holds the barrier."""

class Cache:
    """A copy of all keys with a prefix: a mapping from keys to `KeyValue`, in order.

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
        """All keys with what they have, in order.

        with client.cache("config/") as config:
            settings = {key.decode(): kv.text for key, kv in config.items()}
        """
    def keys(self) -> list[bytes]:
        """All keys, in order."""
    def take(self, batch: Batch) -> None:
        """Apply a batch of the watch, unless it is older than what `_look_around` has read.

        A listing may be older all the same, after the store was restored from a backup.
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
    """All calls to one cluster.  `open_client` makes one, which any number of tasks may use."""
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
        """`with`: a copy of all keys with this prefix, up to date while the block runs.

            with client.cache("config/") as config:
                print(config.text("config/timeout", "30"))  # asks no server
                for change in config.changes():
                    print(change.key, change.text)

        Raises:
            EtcdError: the copy cannot be kept up to date; the block was cancelled.
        """
    def call(self, path: str, request: Message, kind: Kind[A], *, is_write: bool = False) -> A:
        """Any method, by its path, such as "/etcdserverpb.KV/Range"; its answer's class is `kind`.

        A write is repeated only if no server can have seen it.  Raises EtcdError.
        """
    @property
    def cluster(self) -> Cluster:
        """The members of the cluster."""
    def compact(self, revision: int, *, physical: bool = False) -> None:
        """Forget what was overwritten before `revision`.  `physical`: wait until it is gone."""
    def count(self, prefix: Data) -> int:
        """The same as `count_prefix`."""
    def count_prefix(self, prefix: Data) -> int:
        """How many keys begin with `prefix`."""
    def delete(self, key: Data, *, previous: bool = False) -> Deleted:
        """Delete a key, if it is there.  `previous`: return what it had.

            if not (client.delete("color")).count:
                print("there was none")

        Raises:
            NotApplied, MaybeApplied: no server has answered; the second: it may be gone.
        """
    def delete_prefix(self, prefix: Data, *, previous: bool = False) -> Deleted:
        """Delete all keys that begin with `prefix`, in one revision."""
    def delete_range(self, start: Data, end: Data, *, previous: bool = False) -> Deleted:
        """Delete the keys from `start` up to, without, `end`; only `start` if `end` is empty."""
    def double_barrier(self, name: Data, count: int) -> DoubleBarrier:
        """Let `count` programs begin together and end together, each in a block `inside()`.

        with client.double_barrier("benchmark", 1).inside():
            print("all are there")
        """
    def get(self, key: Data, *, revision: int = 0, serializable: bool = False) -> KeyValue | None:
        """A key as it is, or was at `revision`; None if there is none.

            found = client.get("color")
            if found is not None:
                print(found.text, found.mod_revision)

        Raises:
            NoAnswer: no server could be asked.
            Compacted: what was there at `revision` is forgotten.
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

        For very many keys there is `pages`.  Raises what `get` raises.
        """
    def grant_lease(self, ttl: int, lease_id: int = 0) -> GrantedLease:
        """A new lease that is not kept alive: its keys go after `ttl` seconds.

            lease = client.grant_lease(3600)
            client.put("sessions/7", "anna", lease=lease)

        Raises:
            LeaseExists: there is one of this id.
        """
    def keep_alive_once(self, lease_id: AnyLease) -> int:
        """Renew a lease once; its TTL in seconds, or 0 if there is no such lease."""
    def keep_alive_response(self, lease_id: int) -> etcdserverpb.LeaseKeepAliveResponse:
        """Renew a lease once; the server's whole answer."""
    def leader(self, name: Data) -> KeyValue | None:
        """The key of the present leader, with its value; None if there is none."""
    def leadership(
        self, name: Data, value: Value = b"", *, ttl: int = 60, wait: float = ...
    ) -> AbstractContextManager[Hold]:
        """`with`: wait to be elected, and lead in the block.  `value` tells others who leads.

            with client.leadership("chief", "node-1") as term:
                print((client.leader("chief")).text)
                term.proclaim("node-1, port 8080")

        It is a lock that others can see, with `leader` and `observe`.  Raises what `lock` raises.
        """
    def lease(self, ttl: int) -> AbstractContextManager[Lease]:
        """A lease of `ttl` seconds or more, for as long as the block runs; then revoked.

            with client.lease(ttl=10) as lease:
                client.put("workers/1", "busy", lease=lease)

        A key that is to outlive a lost lease is a `presence`.

        Raises:
            LeaseLost: it was revoked, or could not be kept alive; the block was cancelled.
            NoAnswer: no server could be asked for one.
        """
    def leases(self) -> list[int]:
        """The ids of all leases."""
    def lock(self, name: Data, *, ttl: int = 60, wait: float = ...) -> AbstractContextManager[Hold]:
        """`with`: wait for the lock, and hold it in the block.

            with client.lock("cron/nightly", wait=0) as lock: ...

        The `token` of the lock grows from holder to holder.  If the program is lost, the lock is
        free after `ttl` seconds.  `wait` limits how long others may keep it, in seconds; 0: take it
        at once or not at all.  All keys below `name/` count as holders, so keep no others there.

        Raises:
            NotAcquired: others held it for `wait` seconds.
            LeaseLost: the lock is lost, or may be soon; the block was cancelled.
            NoAnswer: no server has answered.
            RuntimeError: the task holds the lock already, and would wait for itself.
        """
    def log_in(self) -> None:
        """Log in at once, and not with the first call.

        Raises:
            AuthFailed: the password is wrong.
        """
    @property
    def maintenance(self) -> Maintenance:
        """Status, alarms, defragmentation and snapshots of members."""
    def observe(self, name: Data) -> Leaders:
        """Iterate over the leaders of an election: the present one, then each change.

        for leader in client.observe("chief"): ...
        """
    def pages(self, prefix: Data, *, page_keys: int = 1000, revision: int = 0) -> Pages:
        """All keys that begin with `prefix`, some at a time, as they are now or were at `revision`.

            for page in client.pages("users/"): ...

        Raises:
            Compacted: the revision was compacted on the way.
        """
    def presence(
        self, name: Data, value: Value = b"", *, ttl: int = 10
    ) -> AbstractContextManager[Presence]:
        """`with`: keep a key in the store while the block runs.

            with client.presence("services/web/1", "10.0.0.7:8080") as presence:
                presence.update("10.0.0.7:8081")

        The key goes `ttl` seconds after a program that is lost.  It is put again after an outage of
        any length, a lost lease, a deletion, and at a server that was restored from a backup; the
        block goes on meanwhile, and `presence.is_there` tells the state.  What another program
        writes to the key later is left alone until it is gone.  Each presence has a lease of its
        own.

        Raises:
            NoAnswer: no server has answered at the beginning; or the client was closed.
            EtcdError: the server refuses, at the beginning.
        """
    def priority_queue(self, name: Data) -> PriorityQueue:
        """A queue whose values have a priority, the lowest number first.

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
        previous: bool = False,
    ) -> Put:
        """Write a key.  With a lease it goes when that ends.  `previous`: return what was there.

            with client.lease(ttl=10) as lease:
                client.put("workers/1", "busy", lease=lease)

        Numbers are written as text.

        Raises:
            NotApplied, MaybeApplied: no server has answered; the second: it may have been written.
            LeaseNotFound: the lease has ended.
        """
    def queue(self, name: Data) -> Queue:
        """A queue, first in, first out: `put`, `get`, and `take()` for the time of a block.

        jobs = client.queue("jobs")
        jobs.put("resize a.png")
        with jobs.take() as job:  # another worker gets it if the block fails
            print(job.text)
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
        """The keys from `start` up to, without, `end`; only `start` if `end` is empty.

        Keys outside the bounds on revisions are left out, but counted; 0: no bound.
        """
    def revoke_lease(self, lease_id: AnyLease) -> None:
        """End a lease, and delete its keys.  Raises LeaseNotFound."""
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

        It runs again when other programs were faster, so it must do nothing but read and write
        through its STM.  `isolation`: see `Isolation`.

        Raises:
            Conflict: other programs were faster in all `attempts`.
            MaybeApplied: it is not known whether the writes were done.
        """
    def terms(self, name: Data, value: Value = b"", *, ttl: int = 60) -> Terms:
        """Iterate over leaderships without end, for long-running programs.

            for term in client.terms("scheduler", "node-1", ttl=10):
                with term as leader:
                    print("we lead, with token", leader.token)
                    trio.sleep_forever()  # cancelled when we do not lead any more

        A term ends with its block, with the leadership, whose loss cancels the block, or with
        `NoAnswer`, inside the block or outside.  In each case the loop goes on, and waits to be
        elected again as soon as a server answers; `break` ends it.  A block may begin where an
        earlier one, here or elsewhere, was cut short in the middle of its writes, so look first.

        Raises:
            NoAnswer: no server has answered at the beginning.
            EtcdError: the server refuses.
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
        when: Sequence[Condition] = (),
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

        `trioetcd.op` has what it is made of.

        Raises:
            NotApplied, MaybeApplied: no server has answered; the second: it may have been done.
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

        It begins at `start_revision`, or when the block begins.  With `relist` the first batch is a
        listing of what is there, and so is a later one if events were lost to compaction; without
        it the watch raises `WatchCompacted`.

        `previous`: events have the key as it was before.  `progress`: from time to time a batch
        without events tells the revision of the store; `Watch.ask_progress` asks for one.
        `puts=False` and `deletes=False` leave out such events.
        """
    def watch_responses(self, wanted: WatchRange) -> WatchResponses:
        """The same as `watch`, but the items are the server's messages."""
    def __enter__(self) -> Self: ...
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None: ...
    def close(self) -> None:
        """End all blocks and calls, give back the leases, and refuse later calls."""

class Cluster:
    """The members of the cluster.  Every method raises EtcdError, such as UnhealthyCluster."""
    def add(self, *peer_urls: str, learner: bool = False) -> Member:
        """Add a member, which is started afterwards."""
    def answers(self, path: str, request: Message, kind: Kind[A]) -> list[A]:
        """All responses of a streaming method, as a list.  Raises EtcdError."""
    def call(self, path: str, request: Message, kind: Kind[A], *, is_write: bool = False) -> A:
        """Any method, by its path, such as "/etcdserverpb.KV/Range"; its answer's class is `kind`.

        A write is repeated only if no server can have seen it.  Raises EtcdError.
        """
    def members(self, *, linearizable: bool = True) -> list[Member]:
        """All members; with `linearizable=False` as one of them knows it."""
    def promote(self, member_id: int) -> None:
        """Make a voter of a learner that has caught up."""
    def remove(self, member_id: int) -> None:
        """Remove a member for good.  It stops, and its data cannot be used again."""
    def update(self, member_id: int, *peer_urls: str) -> None:
        """Change the URLs at which other members reach this one."""

class DoubleBarrier:
    """A barrier that `count` programs enter together and leave together."""
    def inside(self, *, ttl: int = 30, wait: float = ...) -> AbstractContextManager[Lease]:
        """`with`: the block begins when all programs are there, and ends when all have ended.

        Raises:
            BarrierFull: `count` programs are there already.
            NotAcquired: not all programs came within `wait` seconds.
            LeaseLost: the lease is lost; the block was cancelled.
        """

class Hold:
    """A lock that is held, or a leadership.

    `token` grows from holder to holder.  Pass it on with whatever the lock guards, so that
    something late, with an older token, can be refused.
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
        """Whether the lease has ended or may end soon: stop the work that depends on it."""

class Job:
    """A value that was taken out of a queue, for as long as the block runs."""

    value: bytes
    token: int
    key: bytes
    lease: Lease
    @property
    def text(self) -> str:
        """The value as UTF-8."""
    @property
    def is_lost(self) -> bool:
        """Whether the lease has ended or may end soon: stop the work that depends on it."""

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
        """Seconds until the block is cancelled, if no keep-alive succeeds."""
    def renewed(self, sent_at: float, ttl: float) -> None:
        """Note that the server has confirmed a keep-alive sent at this (Trio) time."""
    def run_out(self) -> None:
        """Cancel the block when `ends_at` is reached."""
    @property
    def is_lost(self) -> bool:
        """Whether the lease has ended or may end soon: stop the work that depends on it."""

class Maintenance:
    """Looking after members.  Every method raises EtcdError.

    `endpoint` is one of the URLs that the client was opened with; without it any member is asked.
    """
    def alarms(self) -> list[Alarm]:
        """The alarms of all members.  While there is one, writes are refused."""
    def answers(self, path: str, request: Message, kind: Kind[A]) -> list[A]:
        """All responses of a streaming method, as a list.  Raises EtcdError."""
    def call(self, path: str, request: Message, kind: Kind[A], *, is_write: bool = False) -> A:
        """Any method, by its path, such as "/etcdserverpb.KV/Range"; its answer's class is `kind`.

        A write is repeated only if no server can have seen it.  Raises EtcdError.
        """
    def defragment(self, endpoint: str | None = None) -> None:
        """Give the space of what was compacted back to the file system, at one member."""
    def disarm(self, alarm: Alarm) -> None:
        """Clear an alarm.  It comes back if its cause persists."""
    def hash_keys(self, revision: int = 0, endpoint: str | None = None) -> KeysHash:
        """A hash of all keys and their history up to `revision`; 0: up to the present."""
    def move_leader(self, member_id: int, endpoint: str | None = None) -> None:
        """Hand the leadership to another member.  `endpoint` must be the leader's."""
    def save_snapshot(
        self,
        path: str | PathLike[str],
        *,
        endpoint: str | None = None,
        progress: Callable[[int, int], None] | None = None,
    ) -> SavedSnapshot:
        """Write the database of one member to a file, which etcdctl and etcdutl can restore.

        Until it is whole, checked and on disk it is called `PATH.part`.  `progress` is told how
        many bytes are written, and of how many.

        Raises:
            SnapshotDamaged: what came is not what the server has.
            OSError: the file cannot be written.
        """
    def snapshot(self, endpoint: str | None = None) -> AbstractContextManager[SnapshotChunks]:
        """`with`: read the database of one member, in chunks.

        with client.maintenance.snapshot() as chunks:
            for chunk in chunks: ...

        Raises:
            SnapshotDamaged: what has arrived is not what the server has; told at the end.
        """
    def status(self, endpoint: str | None = None) -> MemberStatus:
        """The state of one member.  Raises ValueError: the client has no such endpoint."""

class Pages:
    """Iterate over listings of one revision, from one task at a time, also after a cancellation.

    The `count` of a page is the number of keys from its first one on; `total` stays the same.

    Invariant: all keys before `_next` were handed out or are in `_ready`.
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

class Presence:
    """A key that a program keeps in the store, under a lease, or several in succession."""

    key: bytes
    value: bytes
    ttl: int
    error: EtcdError | None
    def close(self) -> None:
        """Wake all waiting tasks, since the key is no longer written."""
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

        That takes as long as no server answers, or another program has the key.  A time limit
        ends the waiting, and not the change.

        Raises:
            trio.ClosedResourceError: the block has ended.
        """
    def wait_there(self) -> None:
        """Wait until the key has its value.  Raises what `update` raises."""

class PriorityQueue:
    """The lowest number first; among equals first in, first out."""
    def get(self, *, wait: float = ...) -> bytes:
        """Wait for the next value that no worker has, and take it out for good.

        Raises:
            NotAcquired: there was none within `wait` seconds.
            MaybeApplied: a value may be gone, and no other program has it.
        """
    def put(self, value: Value, priority: int = 0) -> None:
        """Add a value; priorities go from 0, the first, to 65,535.

        Raises MaybeApplied: it may be in the queue.
        """
    def take(self, *, ttl: int = 30, wait: float = ...) -> AbstractContextManager[Job]:
        """`with`: wait for the next value that no worker has, and work on it in the block.

        It leaves the queue when the block ends well.  If the block raises, or its lease is lost,
        another worker gets the value, so the work may be done again.

        Raises:
            NotAcquired: there was none within `wait` seconds.
            LeaseLost: the value is lost to another worker; the block was cancelled.
        """

class Queue:
    """First in, first out."""
    def get(self, *, wait: float = ...) -> bytes:
        """Wait for the next value that no worker has, and take it out for good.

        Raises:
            NotAcquired: there was none within `wait` seconds.
            MaybeApplied: a value may be gone, and no other program has it.
        """
    def put(self, value: Value) -> None:
        """Add a value at the end.  Raises MaybeApplied: it may be in the queue."""
    def take(self, *, ttl: int = 30, wait: float = ...) -> AbstractContextManager[Job]:
        """`with`: wait for the next value that no worker has, and work on it in the block.

        It leaves the queue when the block ends well.  If the block raises, or its lease is lost,
        another worker gets the value, so the work may be done again.

        Raises:
            NotAcquired: there was none within `wait` seconds.
            LeaseLost: the value is lost to another worker; the block was cancelled.
        """

class STM:
    """What a function passed to `Client.stm` reads and writes with, in one attempt.

    `get` and `text` ask the server.  `put` and `delete` are done at the end, all together.
    """
    def beaten_to(self, changed: dict[bytes, Listing]) -> bytes:
        """The key of a conflict: the first that changed since it was read, or one written."""
    def commit(self) -> dict[bytes, Listing] | None:
        """Commit.  Returns None on success, else the present state of the keys that were read."""
    def delete(self, key: Data) -> None:
        """Delete a key at the end of the attempt."""
    def get(self, key: Data) -> bytes | None:
        """A key's value as this attempt has written or first read it; None if there is none."""
    def put(
        self, key: Data, value: Value, *, lease: AnyLease | None = None, lease_id: int = 0
    ) -> None:
        """Write a key at the end of the attempt."""
    def text(self, key: Data, default: str = "") -> str:
        """The value as UTF-8; `default` if there is none."""

class SnapshotChunks:
    """Iterate over the bytes, in order.  The digest is checked before the iteration ends."""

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
        """Ask for a batch that tells the revision of the store, also if nothing has changed.

        It comes among the other batches.  Most servers drop the question while they read history
        for the watch, so it is asked again.  Go's etcd before 3.4.31 and 3.5.13 may answer ahead of
        events that are on their way (etcd #15220), which are delivered all the same.
        """
    def once(self) -> Batch:
        """Wait for the first item, also through outages of any length, and end the watch."""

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
        """Ask for a batch that tells the revision of the store, also if nothing has changed.

        It comes among the other batches.  Most servers drop the question while they read history
        for the watch, so it is asked again.  Go's etcd before 3.4.31 and 3.5.13 may answer ahead of
        events that are on their way (etcd #15220), which are delivered all the same.
        """
    def once(self) -> etcdserverpb.WatchResponse:
        """Wait for the first item, also through outages of any length, and end the watch."""

def open_client(
    *urls: str,
    user: str = "",
    password: str | Callable[[], str] = "",
    token: str = "",
    tls: TLSSettings | None = None,
    allow_plain: bool = False,
    network: Network | None = None,
    retry: Retry | None = None,
    options: ChannelOptions | None = None,
    rng: random.Random | None = None,
) -> Client:
    """A client of the cluster at these URLs.  Takes the arguments of `trioetcd.open_client`.

    Any thread may use it, inside `with` or without it.  It connects with the first call; a process
    that is forked later gets connections of its own.

    Raises:
        BadURL: one cannot be used, or is `http` in spite of `tls`, without `allow_plain`.
    """
