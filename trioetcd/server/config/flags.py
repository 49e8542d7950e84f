"""All flags of `trioetcd serve`.

A flag whose value is one setting is declared at that field, with `set_by`.  It is listed here only
if it needs a particular position in the help.  All other flags are declared here.

Names, defaults and meanings are etcd's; the names of older releases are aliases.  `ignored` flags
are accepted without effect, with the reason in their meaning.
Source: etcd server/etcdmain/config.go, help.go; server/embed/config.go.
"""

from trioetcd.actors.snapshot.actor import Retention
from trioetcd.server.config.feature_gates import parse_gates
from trioetcd.server.config.flag import (
    Flag,
    count,
    experimental,
    flags_of,
    ignored,
    integer,
    parse_anything,
    parse_choice,
    parse_milliseconds,
    parse_seconds,
    parse_text,
    seconds,
    section,
    switch,
    text,
    words,
)
from trioetcd.server.config.node_settings import NodeSettings, SimpleTokenSettings, TracingSettings
from trioetcd.server.config.server_settings import (
    AuthSettings,
    DiscoverySettings,
    HTTPSettings,
    ListenSettings,
)
from trioetcd.wire.go import parse_bool, parse_duration, parse_uint, parse_uint32
from trioetcd.wire.http2.limits import KeepAlive

SETTINGS = (
    NodeSettings,
    TracingSettings,
    ListenSettings,
    HTTPSettings,
    DiscoverySettings,
    AuthSettings,
)
OF_FIELDS = {flag.name: flag for kind in SETTINGS for flag in flags_of(kind).values()}
_RETENTION, _KEEP_ALIVE = Retention(), KeepAlive()

MEMBER = section(
    "Member",
    OF_FIELDS["name"],
    text(
        "data-dir",
        "",
        "Path to the data directory; by default, the value of --name followed by .etcd.",
    ),
    text("wal-dir", "", "Path to a dedicated directory for the write-ahead log."),
    count(
        "snapshot-count",
        _RETENTION.snapshot_count,
        "Number of applied entries that triggers a snapshot.",
    ),
    count(
        "snapshot-catchup-entries",
        _RETENTION.catchup_entries,
        "Log entries kept after a snapshot, for followers that lag.",
        experimental("snapshot-catchup-entries"),
        experimental("snapshot-catch-up-entries"),  # in a configuration file
    ),
    count("max-wals", _RETENTION.max_wals, "Log segments to keep (0 is unlimited)."),
    count("max-snapshots", _RETENTION.max_snapshots, "Snapshot files to keep (0 is unlimited)."),
    Flag(
        "heartbeat-interval",
        parse_milliseconds,
        round(1000 * NodeSettings.heartbeat_interval),
        "Time of a heartbeat interval (in milliseconds).",
    ),
    Flag(
        "election-timeout",
        parse_milliseconds,
        round(1000 * NodeSettings.election_timeout),
        "Time for an election to time out (in milliseconds).",
    ),
    OF_FIELDS["initial-election-tick-advance"],
    OF_FIELDS["listen-peer-urls"],
    OF_FIELDS["listen-client-urls"],
    OF_FIELDS["listen-client-http-urls"],
    OF_FIELDS["quota-backend-bytes"],
    OF_FIELDS["auto-reclaim"],
    OF_FIELDS["reserve-defrag-space"],
    ignored(
        "backend-bbolt-freelist-type",
        parse_text,
        "map",
        "The database is not bbolt.",
        experimental("backend-bbolt-freelist-type"),
    ),
    seconds("backend-batch-interval", 0.0, "Maximum time between backend commits (0: 1s)."),
    integer("backend-batch-limit", 0, "Maximum changes between backend commits (0: 10000)."),
    OF_FIELDS["max-txn-ops"],
    OF_FIELDS["max-request-bytes"],
    Flag(
        "max-concurrent-streams",
        parse_uint32,
        4_294_967_295,
        "Maximum number of open streams of a client.",
    ),
    seconds(
        "grpc-keepalive-min-time", _KEEP_ALIVE.min_time, "Shortest time between a client's pings."
    ),
    seconds(
        "grpc-keepalive-interval",
        _KEEP_ALIVE.interval,
        "Idle time after which the server pings (0: never).",
    ),
    seconds(
        "grpc-keepalive-timeout", _KEEP_ALIVE.timeout, "Time to wait for the response to a ping."
    ),
    OF_FIELDS["socket-reuse-port"],
    ignored("socket-reuse-address", parse_bool, False, "Listeners always have SO_REUSEADDR."),
    OF_FIELDS["enable-grpc-gateway"],
    seconds("raft-read-timeout", 5.0, "Read timeouts between members are chosen automatically."),
    seconds("raft-write-timeout", 5.0, "Write timeouts between members are chosen automatically."),
    ignored(
        "memory-mlock",
        parse_bool,
        False,
        "The interpreter manages memory.",
        experimental("memory-mlock"),
    ),
    OF_FIELDS["max-learners"],
    Flag(
        "feature-gates",
        parse_gates,
        {},
        "Optional features to turn on or off, as in LeaseCheckpoint=true,CompactHashCheck=true.",
    ),
    OF_FIELDS["reported-version"],
    text(
        "config-file",
        "",
        "Path to a configuration file; other flags and variables are then ignored.",
    ),
    switch("check", False, "Say why a start would refuse, change nothing, and exit."),
    switch("version", False, "Print the version and exit."),
)

CLUSTERING = section(
    "Clustering",
    OF_FIELDS["initial-advertise-peer-urls"],
    text("initial-cluster", "", "name=url pairs of the initial members, comma separated."),
    text(
        "founders",
        "",
        "Like --initial-cluster, but members not in the list join automatically (trioetcd only).",
    ),
    Flag(
        "initial-cluster-state",
        parse_choice("new", "existing"),
        "new",
        "Initial cluster state ('new' or 'existing').",
    ),
    OF_FIELDS["initial-cluster-token"],
    OF_FIELDS["advertise-client-urls"],
    OF_FIELDS["join"],
    OF_FIELDS["replace"],
    OF_FIELDS["replica"],
    text("join-user", "", "User with the role root, for --join or --founders."),
    text("join-password", "", "Password of --join-user; safer in ETCD_JOIN_PASSWORD."),
    text("join-cert", "", "Client certificate for --join (default: this member's certificate)."),
    text("join-key", "", "Key of --join-cert."),
    text("join-cacert", "", "CA for --join (default: --trusted-ca-file, or the peer CA)."),
    text("discovery", "", "The v2 discovery service is not supported."),
    text("discovery-proxy", "", "The v2 discovery service is not supported."),
    Flag(
        "discovery-fallback",
        parse_choice("exit", "proxy"),
        "exit",
        "What to do when discovery fails ('exit').",
    ),
    OF_FIELDS["discovery-srv"],
    OF_FIELDS["discovery-srv-name"],
    OF_FIELDS["discovery-token"],
    OF_FIELDS["discovery-endpoints"],
    OF_FIELDS["discovery-dial-timeout"],
    OF_FIELDS["discovery-request-timeout"],
    ignored(
        "discovery-keepalive-time",
        parse_duration,
        2.0,
        "The discovery service is queried only once.",
    ),
    ignored(
        "discovery-keepalive-timeout",
        parse_duration,
        6.0,
        "The discovery service is queried only once.",
    ),
    OF_FIELDS["discovery-insecure-transport"],
    OF_FIELDS["discovery-insecure-skip-tls-verify"],
    OF_FIELDS["discovery-cert"],
    OF_FIELDS["discovery-key"],
    OF_FIELDS["discovery-cacert"],
    OF_FIELDS["discovery-user"],
    OF_FIELDS["discovery-password"],
    OF_FIELDS["strict-reconfig-check"],
    OF_FIELDS["pre-vote"],
    text(
        "auto-compaction-retention",
        "0",
        "History that auto-compaction keeps, such as 24h (0: no auto-compaction).",
    ),
    text(
        "auto-compaction-mode",
        "periodic",
        "Unit of the retention: 'periodic' for time, 'revision' for revisions.",
    ),
    switch("enable-v2", False, "The v2 API is not supported."),
    ignored(
        "v2-deprecation",
        parse_choice(
            "not-yet", "write-only", "write-only-skip-check", "write-only-drop-data", "gone"
        ),
        "write-only",
        "There is no v2 store.",
        experimental("v2-deprecation"),
    ),
    text("proxy", "off", "The v2 proxy is not supported."),
    ignored(
        "next-cluster-version-compatible",
        parse_bool,
        False,
        "Only etcd 3.4 needs this flag, to run in a cluster of etcd 3.5.",
    ),
    ignored("proxy-failure-wait", parse_uint, 5000, "There is no v2 proxy."),
    ignored("proxy-refresh-interval", parse_uint, 30000, "There is no v2 proxy."),
    ignored("proxy-dial-timeout", parse_uint, 1000, "There is no v2 proxy."),
    ignored("proxy-write-timeout", parse_uint, 5000, "There is no v2 proxy."),
    ignored("proxy-read-timeout", parse_uint, 0, "There is no v2 proxy."),
)

SECURITY = section(
    "Security",
    text("cert-file", "", "Path to the TLS certificate of the client port."),
    text("key-file", "", "Path to the key of --cert-file."),
    text("client-cert-file", "", "Certificate the server uses as a client of itself."),
    text("client-key-file", "", "Key of --client-cert-file."),
    switch("client-cert-auth", False, "Require client certificates from --trusted-ca-file."),
    text("client-crl-file", "", "Path to the certificate revocation list."),
    words(
        "client-cert-allowed-cn", "", "Allowed common names of client certificates (trioetcd only)."
    ),
    words(
        "client-cert-allowed-hostname",
        "",
        "Host names, one of which a client certificate must be valid for.",
    ),
    text("trusted-ca-file", "", "Path to the CA of client certificates."),
    switch("auto-tls", False, "Make a self-signed certificate for clients."),
    text(
        "peer-certs-dir",
        "",
        "Directory made by `util certs`, for mutual TLS between members (trioetcd only).",
    ),
    text("peer-cert-file", "", "Path to the TLS certificate of the peer port."),
    text("peer-key-file", "", "Path to the key of --peer-cert-file."),
    text("peer-client-cert-file", "", "Certificate used to connect to other members."),
    text("peer-client-key-file", "", "Key of --peer-client-cert-file."),
    switch("peer-client-cert-auth", False, "Require certificates of other members."),
    text("peer-trusted-ca-file", "", "Path to the CA of other members' certificates."),
    words("peer-cert-allowed-cn", "", "Allowed common names of peer certificates."),
    words(
        "peer-cert-allowed-hostname",
        "",
        "Host names, one of which a peer certificate must be valid for.",
    ),
    OF_FIELDS["peer-auto-tls"],
    count("self-signed-cert-validity", 1, "Years that self-signed certificates are valid."),
    text("peer-crl-file", "", "Path to the peers' certificate revocation list."),
    switch(
        "peer-skip-client-san-verification",
        False,
        "Do not match a connecting member's address against its certificate.",
        experimental("peer-skip-client-san-verification"),
    ),
    words("cipher-suites", "", "TLS cipher suites allowed, by Go's names."),
    text("tls-min-version", "TLS1.2", "Lowest TLS version allowed."),
    text("tls-max-version", "", "Highest TLS version allowed."),
    OF_FIELDS["cors"],
    OF_FIELDS["host-whitelist"],
    ignored("ca-file", parse_text, "", "Refused without --trusted-ca-file, which replaces it."),
    ignored(
        "peer-ca-file", parse_text, "", "Refused without --peer-trusted-ca-file, which replaces it."
    ),
)

AUTH = section(
    "Auth",
    OF_FIELDS["auth-token"],
    text(
        "root-password-file",
        "",
        "File with the password of root; a new cluster then begins with authentication enabled. "
        "ETCD_ROOT_PASSWORD may hold the password instead.",
    ),
    OF_FIELDS["bcrypt-cost"],
    Flag(
        "auth-token-ttl",
        parse_seconds,
        round(SimpleTokenSettings.ttl),
        "Seconds after its last use at which a simple token expires.",
    ),
)

BACKUP = section(
    "Backup",
    text("backup-to", "", "Back up continuously to a shared directory, or s3://BUCKET/PREFIX."),
    OF_FIELDS["backup-mount-point"],
    OF_FIELDS["backup-retention"],
    OF_FIELDS["backup-interval"],
    text("backup-key-file", "", "File with a random key that encrypts the backup."),
)

LOGGING = section(
    "Logging",
    text("logger", "zap", "Logger; only zap is supported."),
    words(
        "log-outputs",
        "default",
        "Where to log: stderr, stdout, /dev/null, or file paths.",
        "log-output",
    ),
    text("log-level", "info", "Log level: debug, info, warn, error, panic, or fatal."),
    text("log-format", "json", "Log format: json or console."),
    switch("enable-log-rotation", False, "Rotate the log file."),
    text(
        "log-rotation-config-json",
        '{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}',
        "Log rotation settings; maxsize is in MB.",
    ),
    OF_FIELDS["warning-apply-duration"],
    OF_FIELDS["warning-unary-request-duration"],
    switch("debug", False, "Same as --log-level=debug."),
    text("audit-log", "", "File that records the user, request and result of every call."),
    ignored("log-package-levels", parse_text, "", "There are no log levels per package."),
)

MONITORING = section(
    "Monitoring",
    text("metrics", "basic", "Level of detail of the metrics: basic or extensive."),
    OF_FIELDS["listen-metrics-urls"],
    OF_FIELDS["enable-pprof"],
    switch(
        "enable-distributed-tracing",
        False,
        "Export a span for each sampled call; needs the optional tracing extra.",
        experimental("enable-distributed-tracing"),
    ),
    OF_FIELDS["distributed-tracing-address"],
    OF_FIELDS["distributed-tracing-service-name"],
    OF_FIELDS["distributed-tracing-instance-id"],
    count(
        "distributed-tracing-sampling-rate",
        0,
        "Calls to sample per million, among calls that are not part of a caller's trace.",
        experimental("distributed-tracing-sampling-rate"),
    ),
)

CHECKS = section(
    "Checks and unsafe features",
    OF_FIELDS["auto-repair"],
    OF_FIELDS["scrub-interval"],
    OF_FIELDS["corrupt-check-time"],
    seconds(
        "compact-hash-check-time",
        60.0,
        "Time between comparisons of compaction hashes.",
        experimental("compact-hash-check-time"),
    ),
    count(
        "compaction-batch-limit",
        1000,
        "Keys examined in one step of a compaction.",
        experimental("compaction-batch-limit"),
    ),
    seconds(
        "compaction-sleep-interval",
        0.01,
        "Pause between steps of a compaction. Unless set, it is skipped under heavy writes.",
        experimental("compaction-sleep-interval"),
    ),
    OF_FIELDS["watch-progress-notify-interval"],
    seconds(
        "downgrade-check-time",
        5.0,
        "The time between checks of a downgrade cannot be changed.",
        experimental("downgrade-check-time"),
    ),
    count(
        "bootstrap-defrag-threshold-megabytes",
        0,
        "Defragment at startup if that frees at least this many megabytes.",
        experimental("bootstrap-defrag-threshold-megabytes"),
    ),
    OF_FIELDS["force-new-cluster"],
    switch("unsafe-no-fsync", False, "Disable fsync; a crash of the machine can lose data."),
    switch(
        "experimental-initial-corrupt-check", False, "Enable the feature gate InitialCorruptCheck."
    ),
    switch(
        "experimental-compact-hash-check-enabled",
        False,
        "Enable the feature gate CompactHashCheck.",
    ),
    switch(
        "experimental-enable-lease-checkpoint", False, "Enable the feature gate LeaseCheckpoint."
    ),
    switch(
        "experimental-enable-lease-checkpoint-persist",
        False,
        "Enable the feature gate LeaseCheckpointPersist.",
    ),
    switch(
        "experimental-stop-grpc-service-on-defrag",
        False,
        "A defragmentation does not interrupt clients.",
    ),
    switch(
        "experimental-txn-mode-write-with-shared-buffer",
        True,
        "This flag tunes a buffer that only etcd has.",
    ),
    ignored("experimental-enable-v2v3", parse_text, "", "There is no v2 API."),
)

# Accepted so that very old command lines still work.
ANCIENT = section(
    "Ignored",
    *(
        ignored(name, parse_anything, "", "Has had no effect since etcd 2.")
        for name in (
            "cluster-active-size",
            "cluster-remove-delay",
            "cluster-sync-interval",
            "config",
            "force",
            "max-result-buffer",
            "max-retry-attempts",
            "peer-heartbeat-interval",
            "peer-election-timeout",
            "retry-interval",
            "snapshot",
            "v",
            "vv",
        )
    ),
)


def _with_unlisted(*listed: Flag) -> tuple[Flag, ...]:
    """Add the remaining flags of fields, each at the end of its section."""
    names, sections = {flag.name for flag in listed}, [flag.section for flag in listed]
    unlisted = [flag for flag in OF_FIELDS.values() if flag.name not in names]
    return tuple(sorted([*listed, *unlisted], key=lambda flag: sections.index(flag.section)))


FLAGS = _with_unlisted(
    *MEMBER, *CLUSTERING, *SECURITY, *AUTH, *BACKUP, *LOGGING, *MONITORING, *CHECKS, *ANCIENT
)
BY_NAME: dict[str, Flag] = {flag.name: flag for flag in FLAGS} | {
    alias: flag for flag in FLAGS for alias in flag.aliases
}
