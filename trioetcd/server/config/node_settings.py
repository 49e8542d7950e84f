"""Settings of one member.  The command line makes them from flags; a program may make its own."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from os import PathLike
from pathlib import Path

from trioetcd.actors.auth.passwords import DEFAULT_COST, MAX_BYTES
from trioetcd.actors.auth.simple_tokens import DEFAULT_TTL
from trioetcd.actors.auth.tokens import JWTSettings
from trioetcd.actors.mvcc.checks import DEFAULT_MAX_TXN_OPS
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.server.api.observe.slow_requests import APPLY_SECONDS, REQUEST_SECONDS
from trioetcd.server.api.pipeline.proposals import DEFAULT_MAX_REQUEST_BYTES
from trioetcd.server.config.feature_gates import all_gates
from trioetcd.wire.support.paths import expand_data_path
from trioetcd.wire.tls.settings import TLSSettings
from trioetcd.wire.version import ETCD_VERSION

DEFAULT_TOKEN = "etcd-cluster"
MAX_ELECTION_SECONDS = 50  # as in etcd


@dataclass(frozen=True)
class SimpleTokenSettings:
    """Random tokens, replicated through the log, for users who log in with a password."""

    ttl: float = DEFAULT_TTL  # seconds after its last use


TokenSettings = SimpleTokenSettings | JWTSettings | None
"""None: no tokens are issued."""


@dataclass(frozen=True, kw_only=True)
class CompactionSettings:
    """etcd's automatic compaction, for `NodeSettings.compaction`.  Times are in seconds."""

    by_revision: bool = False  # Count the retention in revisions instead of seconds.
    retention: float = 0  # How much history to keep. 0 disables automatic compaction.
    batch_keys: int = 0  # The keys in one step of a compaction. 0 selects a few hundred.
    pause: float = 0  # The time between two steps. 0 selects a hundredth of a second.


@dataclass(frozen=True, kw_only=True)
class TracingSettings:
    """Export of spans to an OTLP collector."""

    address: str = "localhost:4317"
    service_name: str = "etcd"
    instance_id: str = ""
    sampling_ratio: float = 0.0  # of the calls that are not part of a caller's trace


class _OptionalPath:
    """A field that accepts a text or a path, and holds a `Path`; None by default."""

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __get__(self, settings: object, owner: type) -> Path | None:
        return None if settings is None else vars(settings)[self._name]

    def __set__(self, settings: object, value: str | PathLike[str] | None) -> None:
        if value == "":  # as from a variable that is not set; `Path` would read it as "."
            raise ValueError(f"{self._name} is empty: give a path, or None")
        vars(settings)[self._name] = None if value is None else expand_data_path(value)


@dataclass(frozen=True, kw_only=True)
class NodeSettings:
    """The settings of one member.  The defaults are etcd's, and all times are in seconds."""

    name: str = "default"  # The member's name, which must be unique in its cluster.
    release: str = ETCD_VERSION  # The etcd version that the member reports.
    # The data directory.  With None, the member keeps everything in memory.
    data_dir: _OptionalPath = _OptionalPath()
    # A separate directory for the write-ahead log.  By default the log is inside `data_dir`.
    wal_dir: _OptionalPath = _OptionalPath()

    # The URLs at which the other members reach this member.  For a founder, the default is its
    # entry in `founders`.
    peer_urls: tuple[str, ...] = ("http://localhost:2380",)
    # The URLs that the member advertises to clients.  If `open_node` is given `listen`, those URLs
    # are the default.
    client_urls: tuple[str, ...] = ("http://localhost:2379",)
    # The names and peer URLs of the initial members.  Give all processes the same mapping.  A
    # member without data asks the founders whether to bootstrap the cluster, join it, or recover
    # its data.
    founders: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    # Enables mutual TLS between members.  The directory must have the files `ca.pem`, `NAME.pem`
    # and `NAME-key.pem`, which `trioetcd util certs` creates.
    peer_certs_dir: _OptionalPath = _OptionalPath()

    # etcd's list of initial members, as an alternative to `founders`.  If it is empty, the member
    # starts alone.  A member that has data ignores it.
    initial_cluster: dict[str, tuple[str, ...]] = field(default_factory=dict)
    cluster_token: str = DEFAULT_TOKEN  # Distinguishes clusters that use the same peer URLs.
    # Join the running cluster that `initial_cluster` describes, like etcd's
    # `--initial-cluster-state=existing`.
    joins: bool = False
    # Recover from quorum loss: continue as the only member, with the data in `data_dir`.
    force_new_cluster: bool = False
    # Listen at `peer_urls` even as the only member, so that other members can `join`.
    joinable: bool = False

    # The client URLs of a running cluster to join.  They take precedence over the initial members.
    # A voter that has data ignores them.
    join: tuple[str, ...] = ()
    # When joining, replace the member that has the same name, provided that it is down.
    replace: bool = False
    replica: bool = False  # Join as a read replica, which serves clients but does not vote.
    # The user for `join` if authentication is enabled.  It needs the role `root`.
    join_user: str = ""
    join_password: str = field(default="", repr=False)  # The password of `join_user`.
    # The trusted CA and the client certificate for `https` URLs in `join`.
    join_tls: TLSSettings | None = None

    heartbeat_interval: float = 0.1  # The time between the leader's heartbeats.
    # How long a follower waits for a message from the leader before it may start an election.
    # It must be longer than `heartbeat_interval`, and at most 50 seconds.
    election_timeout: float = 1.0
    # Use Raft's pre-vote phase, so that a member that returns from a partition does not disrupt the
    # leader.
    pre_vote: bool = True
    # Start the first election after startup without waiting for a whole election timeout.
    hasten_first_election: bool = True

    # Sync writes to disk.  Turn this off only in tests, since a power failure then loses writes.
    fsync: bool = True
    batch_interval: float = 1.0  # The longest time between two commits of the database.
    batch_rows: int = 10_000  # The number of changes that triggers an earlier commit.
    # The storage quota. 0 selects etcd's default, and a negative number disables the quota.
    quota_bytes: int = 0
    # Compact and defragment automatically, before old revisions fill the quota.
    auto_reclaim: bool = False
    # Refuse writes that would leave too little disk space for a defragmentation.
    reserve_defrag_space: bool = False
    # How many log entries and snapshots the member keeps.
    retention: Retention = field(default_factory=Retention)

    # The destination of the continuous backup: a directory, or `s3://BUCKET/PREFIX`.
    backup_to: str | Path | None = None
    # How far back the backup can be restored.  With 0, nothing is ever deleted from the backup.
    backup_retention: float = 7 * 86400.0
    # The time between uploads.  Writes since the last upload are not in the backup yet.
    backup_interval: float = 0.5
    # A file with random contents, which are the key that encrypts the backup.
    backup_key_file: _OptionalPath = _OptionalPath()

    max_request_bytes: int = DEFAULT_MAX_REQUEST_BYTES  # The size limit for one write request.
    # The maximum length of each list of conditions or operations in a transaction.
    max_txn_ops: int = DEFAULT_MAX_TXN_OPS
    # The maximum number of learners, and thus of members that can be joining at the same time.
    # Replicas do not count.
    max_learners: int = 1
    # etcd's automatic compaction by age or by number of revisions.  It is off by default.
    compaction: CompactionSettings = field(default_factory=CompactionSettings)
    # Defragment the database at startup if that frees at least this many bytes. 0 disables this.
    defrag_threshold_bytes: int = 0
    # Record the remaining TTLs of leases, so that a new leader does not restart them.
    lease_checkpoints: bool = False
    # Refuse membership changes that would leave the cluster without a quorum.
    strict_reconfig_check: bool = True
    # The time between progress notifications, for watches that request them.
    watch_progress_interval: float = 600.0

    # A new cluster creates the user `root` with this password, and enables authentication before it
    # serves clients.  Give it to all initial members.  An existing cluster is not changed.
    root_password: str = field(default="", repr=False)
    # The kind of token that a login returns.
    tokens: TokenSettings = field(default_factory=SimpleTokenSettings)
    bcrypt_cost: int = DEFAULT_COST  # The cost factor of password hashes.
    # Use the common name in a client's certificate as its user name.
    client_cert_auth: bool = False
    # The member logs each write or range read that takes longer than this to execute.
    slow_apply: float = APPLY_SECONDS
    # The member logs each request that takes longer than this in total.
    slow_request: float = REQUEST_SECONDS
    gates: Mapping[str, bool] = field(default_factory=lambda: all_gates({}))  # shown in metrics
    audit_log: _OptionalPath = _OptionalPath()  # A file in which the member records each call.
    tracing: TracingSettings | None = None  # Export traces to an OTLP collector.
    profiles: bool = False  # Serve the HTTP endpoint `/debug/profile`.
    extensive_metrics: bool = False  # Add the durations of calls, by method, to the metrics.

    # Recover a damaged or lost database or log automatically.  With False, the member stops
    # instead.
    auto_repair: bool = True
    # The pause between background passes that verify the checksums on disk. 0 disables them.
    scrub_interval: float = 10.0
    # Compare the member's data with the other members' data before serving clients.
    check_initially: bool = False
    # How often the leader compares the data of all members. 0 disables this check.
    corrupt_check_interval: float = 0.0
    # How often the leader compares the hashes that members compute during compactions. 0 disables
    # this check.
    compact_hash_check_interval: float = 0.0

    # An idle actor's step may run in the sender's task.  False: every message travels through the
    # actor's memory channel, which is slower and behaves the same.
    inline_steps: bool = True
    # False: h2 reads and writes every frame of HTTP/2, which is slower than the fast path.
    fast_path: bool = True

    def __post_init__(self) -> None:
        for name in ("peer_urls", "client_urls", "join"):
            object.__setattr__(self, name, _urls(name, getattr(self, name)))
        for name in ("founders", "initial_cluster"):
            object.__setattr__(self, name, _urls_by_name(name, getattr(self, name)))
        if self.founders and (self.initial_cluster or self.joins):
            raise ValueError("`founders` replaces `initial_cluster` and `joins`: give only one")
        if self.replica and (self.replace or self.name in self.founders):
            raise ValueError("a `replica` does not vote: it cannot be a founder, or use `replace`")
        if self.replica and not (self.join or self.founders):
            raise ValueError("a `replica` needs `join` or `founders`, to find its cluster")
        check_root_password(self.root_password)
        self._check_times()

    def _check_times(self) -> None:
        for name in ("heartbeat_interval", "election_timeout"):
            if not 0 < (seconds := getattr(self, name)) <= MAX_ELECTION_SECONDS:
                raise ValueError(
                    f"`{name}` must be more than 0 and at most {MAX_ELECTION_SECONDS} seconds, "
                    f"but is {seconds}: unlike etcd's flag, it is not in milliseconds"
                )
        if self.election_timeout <= self.heartbeat_interval:
            raise ValueError(
                f"`election_timeout` ({self.election_timeout} seconds) must be longer than "
                f"`heartbeat_interval` ({self.heartbeat_interval} seconds), best ten times as long"
            )
        for name in ("corrupt_check_interval", "compact_hash_check_interval"):
            if not (seconds := getattr(self, name)) >= 0:
                raise ValueError(f"`{name}` is {seconds}: give seconds, or 0 to disable the check")

    @property
    def request_timeout(self) -> float:
        """The time limit for a write: five seconds plus two election timeouts, as in etcd."""
        return 5.0 + 2 * self.election_timeout

    @property
    def adds_itself(self) -> bool:
        """Whether this member, without data, asks a running cluster to add it."""
        return bool(self.join or self.founders)

    joins_itself = adds_itself  # its name in earlier releases

    @property
    def has_peers(self) -> bool:
        """Whether other members may call this one."""
        is_open = self.adds_itself or self.joins or self.joinable
        return is_open or len(self.initial_cluster) > 1

    @property
    def bootstrap_cluster(self) -> dict[str, tuple[str, ...]]:
        """The first members: `founders`, `initial_cluster`, or this member alone."""
        return dict(self.founders) or self.initial_cluster or {self.name: self.peer_urls}

    @property
    def initial_peer_urls(self) -> tuple[str, ...]:
        """The URLs under which this member was added.

        With `--initial-cluster-state=existing`, etcd takes them from `--initial-cluster` alone.
        """
        is_listed = self.joins and not self.adds_itself
        return self.initial_cluster.get(self.name, self.peer_urls) if is_listed else self.peer_urls


def check_root_password(password: str) -> None:
    """Raise ValueError for a password that clients could not send, or that bcrypt would cut off."""
    if any(character == "\0" or "\ud800" <= character <= "\udfff" for character in password):
        raise ValueError("the root password is not text in UTF-8")
    if len(password.encode()) > MAX_BYTES:
        raise ValueError(f"the root password is longer than the limit of {MAX_BYTES} bytes")


def _urls(setting: str, urls: Iterable[str]) -> tuple[str, ...]:
    if isinstance(urls, str):
        raise TypeError(f"the URLs in {setting} must be a tuple: ({urls!r},)")
    return tuple(urls)


def _urls_by_name(setting: str, members: object) -> dict[str, tuple[str, ...]]:
    if not isinstance(members, Mapping):
        raise TypeError(f"{setting} must be a dict of URLs by name: {{'a': ('http://a:2380',), …}}")
    return {name: _urls(f"{setting}[{name!r}]", urls) for name, urls in members.items()}


def certs_in(directory: Path, name: str) -> TLSSettings:
    """Mutual TLS with the files that `util certs` makes for the member `name`."""
    return TLSSettings(
        cert_file=str(directory / f"{name}.pem"),
        key_file=str(directory / f"{name}-key.pem"),
        trusted_ca_file=str(directory / "ca.pem"),
        client_cert_auth=True,
    )


def require_tls_urls(urls: Iterable[str]) -> None:
    """Raise ValueError for a peer URL without TLS, which certificates would not protect."""
    for url in urls:
        if not url.lower().startswith(("https:", "unixs:")):
            raise ValueError(f"traffic to {url} would be unencrypted: use https in all peer URLs")
