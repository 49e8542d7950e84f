"""Settings of one member.  The command line makes them from flags; a program may make its own."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from os import PathLike
from pathlib import Path

from trioetcd.actors.auth.passwords import DEFAULT_COST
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


@dataclass(frozen=True)
class SimpleTokenSettings:
    """Random tokens, replicated through the log, for users who log in with a password."""

    ttl: float = DEFAULT_TTL  # seconds after its last use


TokenSettings = SimpleTokenSettings | JWTSettings | None
"""None: no tokens are issued."""


@dataclass(frozen=True, kw_only=True)
class CompactionSettings:
    """Automatic compaction.  Times in seconds."""

    by_revision: bool = False  # else by time
    retention: float = 0  # revisions or seconds to keep; 0: no automatic compaction
    batch_keys: int = 0  # in one step; 0: a few hundred
    pause: float = 0  # between steps; 0: a hundredth of a second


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
    """One member's settings, with etcd's defaults.  Times in seconds."""

    name: str = "default"  # unique in its cluster
    release: str = ETCD_VERSION  # the etcd release that this member reports
    data_dir: _OptionalPath = _OptionalPath()  # None: everything in memory
    wal_dir: _OptionalPath = _OptionalPath()  # None: inside `data_dir`

    # At which other members reach this one; a founder's default is its entry in `founders`.
    peer_urls: tuple[str, ...] = ("http://localhost:2380",)
    # That it advertises to clients; by default those in `listen`, if there are any.
    client_urls: tuple[str, ...] = ("http://localhost:2379",)
    # The peer URLs of the founding members by name, the same in all processes.  Without data a
    # member founds the cluster with them, joins it, or is healed.
    founders: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    # Mutual TLS between members, with `ca.pem`, `NAME.pem` and `NAME-key.pem` of `util certs`.
    peer_certs_dir: _OptionalPath = _OptionalPath()

    # The first members as in etcd, instead of `founders`; empty: this one.  Ignored with data.
    initial_cluster: dict[str, tuple[str, ...]] = field(default_factory=dict)
    cluster_token: str = DEFAULT_TOKEN  # keeps clusters with the same URLs apart
    joins: bool = False  # the running cluster that `initial_cluster` describes
    force_new_cluster: bool = False  # continue as the only member, with the data in `data_dir`
    joinable: bool = False  # listen at `peer_urls` even when alone, so that members can `join`

    # Client URLs of a running cluster to join; overrides the first members.  Ignored with data.
    join: tuple[str, ...] = ()
    replace: bool = False  # `join` in place of the member with this name, if that is down
    replica: bool = False  # join as a read replica, which serves clients and does not vote
    join_user: str = ""  # with the role root, if authentication is on
    join_password: str = field(default="", repr=False)  # of `join_user`
    join_tls: TLSSettings | None = None  # CA and client certificate for `https` URLs in `join`

    heartbeat_interval: float = 0.1  # between a leader's messages to an idle follower
    election_timeout: float = 1.0  # without a message from the leader, before an election
    pre_vote: bool = True  # a member that was cut off does not disturb the leader
    hasten_first_election: bool = True  # do not wait a whole election timeout at startup

    fsync: bool = True  # False: a power failure loses writes; for tests only
    batch_interval: float = 1.0  # longest time between backend commits
    batch_rows: int = 10_000  # changes after which the backend commits earlier
    quota_bytes: int = 0  # 0: etcd's default; negative: none
    auto_reclaim: bool = False  # compact and defragment before old revisions fill the quota
    reserve_defrag_space: bool = False  # refuse writes that leave no disk space to defragment
    retention: Retention = field(default_factory=Retention)  # of log entries and snapshots

    backup_to: str | Path | None = None  # a directory, or s3://BUCKET/PREFIX
    backup_retention: float = 7 * 86400.0  # for which points stay restorable; 0: for ever
    backup_interval: float = 0.5  # between uploads; so much can be lost
    backup_key_file: _OptionalPath = _OptionalPath()  # its random contents encrypt the backup

    max_request_bytes: int = DEFAULT_MAX_REQUEST_BYTES  # of one write
    max_txn_ops: int = DEFAULT_MAX_TXN_OPS  # in each list of a transaction
    max_learners: int = 1  # members that may be joining at once
    compaction: CompactionSettings = field(default_factory=CompactionSettings)  # off by default
    defrag_threshold_bytes: int = 0  # defragment before serving if it frees this much; 0: do not
    lease_checkpoints: bool = False  # a new leader continues the TTLs instead of restarting them
    strict_reconfig_check: bool = True  # refuse member changes that would cost the quorum
    watch_progress_interval: float = 600.0  # between messages to watches that ask for progress

    tokens: TokenSettings = field(default_factory=SimpleTokenSettings)  # that a log-in gives
    bcrypt_cost: int = DEFAULT_COST  # of the hashes of passwords
    client_cert_auth: bool = False  # the common name of a client's certificate is its user
    slow_apply: float = APPLY_SECONDS  # seconds; slower entries and listings are logged
    slow_request: float = REQUEST_SECONDS  # seconds; slower requests are logged
    gates: Mapping[str, bool] = field(default_factory=lambda: all_gates({}))  # shown in metrics
    audit_log: _OptionalPath = _OptionalPath()  # gets a line for each call
    tracing: TracingSettings | None = None  # export of spans to an OTLP collector
    profiles: bool = False  # serve /debug/profile
    extensive_metrics: bool = False  # durations of calls, by method

    auto_repair: bool = True  # heal a damaged database or log, or a lost one; False: stop
    scrub_interval: float = 10.0  # pause between passes over the checksums; 0: no passes
    check_initially: bool = False  # compare with the other members before serving
    corrupt_check_interval: float = 0.0  # between comparisons by the leader; 0: none
    compact_hash_check_interval: float = 0.0  # between comparisons after compactions; 0: none

    # An idle actor's step may run in the sender's task.  False: every message travels through the
    # actor's memory channel, which is slower and behaves the same.
    inline_steps: bool = True
    # False: h2 reads and writes every frame of HTTP/2, which is slower; see ARCHITECTURE.md.
    fast_path: bool = True

    def __post_init__(self) -> None:
        for name in ("peer_urls", "client_urls", "join"):
            object.__setattr__(self, name, _urls(name, getattr(self, name)))
        for name in ("founders", "initial_cluster"):
            object.__setattr__(self, name, _urls_by_name(name, getattr(self, name)))
        if self.founders and (self.initial_cluster or self.joins):
            raise ValueError("`founders` replaces `initial_cluster` and `joins`: give only one")
        if self.replica and (self.replace or self.name in self.founders):
            raise ValueError("a `replica` does not vote: it can neither found nor `replace`")
        if self.replica and not (self.join or self.founders):
            raise ValueError("a `replica` needs `join` or `founders`, to find its cluster")

    @property
    def request_timeout(self) -> float:
        """How long a write may take: five seconds and two elections, as in etcd."""
        return 5.0 + 2 * self.election_timeout

    @property
    def joins_itself(self) -> bool:
        """Whether this member, without data, asks a running cluster to add it."""
        return bool(self.join or self.founders)

    @property
    def has_peers(self) -> bool:
        """Whether other members may call this one."""
        is_open = self.joins_itself or self.joins or self.joinable
        return is_open or len(self.initial_cluster) > 1

    @property
    def bootstrap_cluster(self) -> dict[str, tuple[str, ...]]:
        """The first members: `founders`, `initial_cluster`, or this member alone."""
        return dict(self.founders) or self.initial_cluster or {self.name: self.peer_urls}


def _urls(setting: str, urls: Iterable[str]) -> tuple[str, ...]:
    if isinstance(urls, str):
        raise TypeError(f"the URLs in {setting} are a tuple: ({urls!r},)")
    return tuple(urls)


def _urls_by_name(setting: str, members: object) -> dict[str, tuple[str, ...]]:
    if not isinstance(members, Mapping):
        raise TypeError(f"{setting} is a dict of URLs by name: {{'a': ('http://a:2380',), …}}")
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
            raise ValueError(f"traffic to {url} would be plain: use https in all peer URLs")
