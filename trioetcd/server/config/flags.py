"""All flags of `trioetcd serve`, and the text of `--help`.

Names, defaults and meanings are etcd's; the names of older releases are aliases.  `ignored` flags
are accepted without effect, with the reason in their meaning.
Source: etcd server/etcdmain/config.go, help.go; server/embed/config.go.
"""

from __future__ import annotations

from trioetcd.server.config.feature_gates import parse_gates
from trioetcd.server.config.flag import (
    Flag,
    count,
    experimental,
    ignored,
    integer,
    parse_anything,
    parse_choice,
    parse_endpoints,
    parse_join,
    parse_milliseconds,
    parse_origins,
    parse_release,
    parse_seconds,
    parse_text,
    seconds,
    section,
    show_value,
    switch,
    text,
    urls,
    words,
)
from trioetcd.wire.go import parse_bool, parse_days, parse_duration, parse_uint, parse_uint32
from trioetcd.wire.version import ETCD_VERSION

MEMBER = section(
    "Member",
    text("name", "default", "Human-readable name for this member."),
    text("data-dir", "", "Path to the data directory (default: ${name}.etcd)."),
    text("wal-dir", "", "Path to a dedicated directory for the write-ahead log."),
    count("snapshot-count", 10_000, "Number of applied entries that triggers a snapshot."),
    count(
        "snapshot-catchup-entries",
        5000,
        "Log entries kept after a snapshot, for followers that lag.",
        experimental("snapshot-catchup-entries"),
        experimental("snapshot-catch-up-entries"),  # in a configuration file
    ),
    count("max-wals", 5, "Log segments to keep (0 is unlimited)."),
    count("max-snapshots", 5, "Snapshot files to keep (0 is unlimited)."),
    Flag(
        "heartbeat-interval",
        parse_milliseconds,
        100,
        "Time of a heartbeat interval (in milliseconds).",
    ),
    Flag(
        "election-timeout",
        parse_milliseconds,
        1000,
        "Time for an election to time out (in milliseconds).",
    ),
    switch("initial-election-tick-advance", True, "Start the first election early."),
    urls("listen-peer-urls", "http://localhost:2380", "URLs to listen on for other members."),
    urls("listen-client-urls", "http://localhost:2379", "URLs to listen on for clients."),
    urls("listen-client-http-urls", "", "URLs to listen on for HTTP requests only."),
    integer(
        "quota-backend-bytes", 0, "Database size at which the NOSPACE alarm is raised (0: 2 GiB)."
    ),
    switch("auto-reclaim", False, "Compact and defragment before old revisions fill the quota."),
    switch("reserve-defrag-space", False, "Refuse writes that leave no space to defragment."),
    ignored(
        "backend-bbolt-freelist-type",
        parse_text,
        "map",
        "The database is not bbolt.",
        experimental("backend-bbolt-freelist-type"),
    ),
    seconds("backend-batch-interval", 0.0, "Maximum time between backend commits (0: 1s)."),
    integer("backend-batch-limit", 0, "Maximum changes between backend commits (0: 10000)."),
    count("max-txn-ops", 128, "Maximum number of operations in a transaction."),
    count("max-request-bytes", 1_572_864, "Largest request, in bytes."),
    Flag(
        "max-concurrent-streams",
        parse_uint32,
        4_294_967_295,
        "Maximum number of open streams of a client.",
    ),
    seconds("grpc-keepalive-min-time", 5.0, "Shortest time between a client's pings."),
    seconds(
        "grpc-keepalive-interval", 7200.0, "Idle time after which the server pings (0: never)."
    ),
    seconds("grpc-keepalive-timeout", 20.0, "Time to wait for the response to a ping."),
    switch("socket-reuse-port", False, "Set SO_REUSEPORT on listeners."),
    ignored("socket-reuse-address", parse_bool, False, "Listeners always have SO_REUSEADDR."),
    switch("enable-grpc-gateway", True, "Serve the JSON gateway."),
    seconds("raft-read-timeout", 5.0, "Read timeout of connections between members."),
    seconds("raft-write-timeout", 5.0, "Write timeout of connections between members."),
    ignored(
        "memory-mlock",
        parse_bool,
        False,
        "The interpreter manages memory.",
        experimental("memory-mlock"),
    ),
    count("max-learners", 1, "Maximum number of learners.", experimental("max-learners")),
    Flag("feature-gates", parse_gates, {}, "Name=true|false pairs, comma separated."),
    Flag(
        "reported-version",
        parse_release,
        ETCD_VERSION,
        "etcd release to report and follow, 3.4.0 to 3.7.99 (trioetcd only).",
    ),
    text(
        "config-file",
        "",
        "Path to a configuration file; other flags and variables are then ignored.",
    ),
    switch("version", False, "Print the version and exit."),
)

CLUSTERING = section(
    "Clustering",
    urls("initial-advertise-peer-urls", "http://localhost:2380", "Peer URLs to advertise."),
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
    text(
        "initial-cluster-token",
        "etcd-cluster",
        "Token that distinguishes clusters that are bootstrapped with the same URLs.",
    ),
    urls("advertise-client-urls", "http://localhost:2379", "Client URLs to advertise."),
    Flag(
        "join",
        parse_join,
        (),
        "Client URLs of a cluster to join; ignored once the member has data (trioetcd only).",
    ),
    switch("replace", False, "With --join: replace the member of this --name, if it is down."),
    switch("replica", False, "With --join: serve clients as a read replica, without a vote."),
    text("join-user", "", "User with the role root, for --join."),
    text("join-password", "", "Password of --join-user; safer in ETCD_JOIN_PASSWORD."),
    text("join-cert", "", "Client certificate for --join (default: this member's certificate)."),
    text("join-key", "", "Key of --join-cert."),
    text("join-cacert", "", "CA for --join (default: --trusted-ca-file, or the peer CA)."),
    text("discovery", "", "URL of the v2 discovery service; not supported."),
    text("discovery-proxy", "", "HTTP proxy for the v2 discovery service."),
    Flag(
        "discovery-fallback",
        parse_choice("exit", "proxy"),
        "exit",
        "What to do when discovery fails ('exit').",
    ),
    text("discovery-srv", "", "DNS domain whose SRV records list the initial members."),
    text("discovery-srv-name", "", "Suffix of the SRV names looked up."),
    text("discovery-token", "", "Token of the v3 discovery service."),
    Flag("discovery-endpoints", parse_endpoints, (), "Endpoints of the v3 discovery service."),
    seconds("discovery-dial-timeout", 2.0, "Dial timeout of the v3 discovery service."),
    seconds("discovery-request-timeout", 5.0, "Request timeout of the v3 discovery service."),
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
    switch("discovery-insecure-transport", True, "Talk to the discovery service without TLS."),
    switch("discovery-insecure-skip-tls-verify", False, "Do not verify the discovery service."),
    text("discovery-cert", "", "Client certificate for the discovery service."),
    text("discovery-key", "", "Key of --discovery-cert."),
    text("discovery-cacert", "", "CA of the discovery service."),
    text("discovery-user", "", "User of the discovery service."),
    text("discovery-password", "", "Password of the discovery service."),
    switch(
        "strict-reconfig-check", True, "Reject membership changes that would cause quorum loss."
    ),
    switch("pre-vote", True, "Ask whether an election could be won before starting one."),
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
    switch("enable-v2", False, "The v2 API; not supported."),
    ignored(
        "v2-deprecation",
        parse_choice(
            "not-yet", "write-only", "write-only-skip-check", "write-only-drop-data", "gone"
        ),
        "write-only",
        "There is no v2 store.",
        experimental("v2-deprecation"),
    ),
    text("proxy", "off", "The v2 proxy; not supported."),
    ignored(
        "next-cluster-version-compatible",
        parse_bool,
        False,
        "Late releases of 3.4 have it, for clusters of mixed releases.",
    ),
    ignored("proxy-failure-wait", parse_uint, 5000, "There is no v2 proxy."),
    ignored("proxy-refresh-interval", parse_uint, 30000, "There is no v2 proxy."),
    ignored("proxy-dial-timeout", parse_uint, 1000, "There is no v2 proxy."),
    ignored("proxy-write-timeout", parse_uint, 5000, "There is no v2 proxy."),
    ignored("proxy-read-timeout", parse_uint, 0, "There is no v2 proxy."),
)

SECURITY = section(
    "Security",
    text("cert-file", "", "Path to the client server TLS certificate."),
    text("key-file", "", "Path to the key of --cert-file."),
    text("client-cert-file", "", "Certificate the server uses as a client of itself."),
    text("client-key-file", "", "Key of --client-cert-file."),
    switch("client-cert-auth", False, "Require client certificates."),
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
    text("peer-cert-file", "", "Path to the peer server TLS certificate."),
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
    switch("peer-auto-tls", False, "Make a self-signed certificate for other members."),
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
    Flag("cors", parse_origins, ("*",), "Origins allowed to call the JSON gateway."),
    words("host-whitelist", "*", "Host headers accepted on plain HTTP."),
    ignored("ca-file", parse_text, "", "Deprecated by trusted-ca-file."),
    ignored("peer-ca-file", parse_text, "", "Deprecated by peer-trusted-ca-file."),
)

AUTH = section(
    "Auth",
    text("auth-token", "simple", "Type of authentication tokens: 'simple' or 'jwt,…'."),
    text(
        "root-password-file",
        "",
        "File with the password of root; a new cluster then begins with authentication enabled. "
        "ETCD_ROOT_PASSWORD may hold the password instead.",
    ),
    count("bcrypt-cost", 10, "Cost of hashing passwords."),
    Flag(
        "auth-token-ttl",
        parse_seconds,
        300,
        "Seconds after its last use at which a simple token expires.",
    ),
)

BACKUP = section(
    "Backup",
    text("backup-to", "", "Back up continuously to a shared directory, or s3://BUCKET/PREFIX."),
    Flag(
        "backup-retention",
        parse_days,
        7 * 86400.0,
        "How far back the backup can restore, such as 7d.",
    ),
    Flag(
        "backup-interval",
        parse_days,
        0.5,
        "Time between uploads; a restore can lack the writes since the last upload.",
    ),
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
    seconds(
        "warning-apply-duration",
        0.1,
        "Log entries that take longer than this to apply.",
        experimental("warning-apply-duration"),
    ),
    seconds(
        "warning-unary-request-duration",
        0.3,
        "Log requests that take longer than this.",
        experimental("warning-unary-request-duration"),
    ),
    switch("debug", False, "Same as --log-level=debug."),
    text("audit-log", "", "File that records the user, request and result of every call."),
    ignored("log-package-levels", parse_text, "", "There are no log levels per package."),
)

MONITORING = section(
    "Monitoring",
    text("metrics", "basic", "Level of detail of the metrics: basic or extensive."),
    urls("listen-metrics-urls", "", "More URLs to serve metrics and health on."),
    switch("enable-pprof", False, "Serve /debug/profile."),
    switch(
        "enable-distributed-tracing",
        False,
        "Export a span for each sampled call; needs the optional tracing extra.",
        experimental("enable-distributed-tracing"),
    ),
    text(
        "distributed-tracing-address",
        "localhost:4317",
        "Address of the OTLP collector (gRPC, without TLS).",
        experimental("distributed-tracing-address"),
    ),
    text(
        "distributed-tracing-service-name",
        "etcd",
        "service.name of the spans.",
        experimental("distributed-tracing-service-name"),
    ),
    text(
        "distributed-tracing-instance-id",
        "",
        "service.instance.id of the spans.",
        experimental("distributed-tracing-instance-id"),
    ),
    count(
        "distributed-tracing-sampling-rate",
        0,
        "Calls to sample per million, among calls that are not part of a caller's trace.",
        experimental("distributed-tracing-sampling-rate"),
    ),
)

CHECKS = section(
    "Checks and unsafe features",
    switch(
        "auto-repair",
        True,
        "Recover a damaged or lost database or log automatically; if false, the member exits.",
    ),
    seconds(
        "scrub-interval",
        10.0,
        "Pause between background checks of the database's checksums (0: no checks).",
    ),
    seconds(
        "corrupt-check-time",
        0.0,
        "Time between comparisons of members' data (0: never).",
        experimental("corrupt-check-time"),
    ),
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
        "Pause between steps of a compaction.",
        experimental("compaction-sleep-interval"),
    ),
    seconds(
        "watch-progress-notify-interval",
        600.0,
        "Time between progress notifications.",
        experimental("watch-progress-notify-interval"),
    ),
    seconds(
        "downgrade-check-time",
        5.0,
        "Time between downgrade checks.",
        experimental("downgrade-check-time"),
    ),
    count(
        "bootstrap-defrag-threshold-megabytes",
        0,
        "Defragment at startup if that frees at least this many megabytes.",
        experimental("bootstrap-defrag-threshold-megabytes"),
    ),
    switch("force-new-cluster", False, "Start a one-member cluster from existing data."),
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
        "Enable the feature gate StopGRPCServiceOnDefrag.",
    ),
    switch(
        "experimental-txn-mode-write-with-shared-buffer",
        True,
        "Sets the feature gate of that name, which has no effect.",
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

FLAGS: tuple[Flag, ...] = (
    *MEMBER,
    *CLUSTERING,
    *SECURITY,
    *AUTH,
    *BACKUP,
    *LOGGING,
    *MONITORING,
    *CHECKS,
    *ANCIENT,
)
BY_NAME: dict[str, Flag] = {flag.name: flag for flag in FLAGS} | {
    alias: flag for flag in FLAGS for alias in flag.aliases
}


# -- Help

USAGE = """Usage:

  trioetcd serve [flags]
    Start an etcd server.

  trioetcd serve --version
    Show the version of etcd.

  trioetcd serve -h | --help
    Show the help information about etcd.

  trioetcd serve --config-file PATH
    Read the configuration from a YAML or JSON file, ignoring other flags and
    environment variables.  Write durations with their unit, such as 10s.
"""


def full_help() -> str:
    """All flags, section by section, with their defaults."""
    lines = [USAGE.rstrip()]
    section = ""
    for flag in FLAGS:
        if flag.section == "Ignored":
            break
        if flag.section != section:
            section = flag.section
            lines.append(f"\n{section}:")
        lines.append(f"  --{flag.name} '{_default(flag)}'\n    {flag.meaning}")
    return "\n".join(lines) + "\n"


def _default(flag: Flag) -> str:
    if flag.name == "data-dir":
        return "${name}.etcd"
    return "" if flag.default == {} else show_value(flag.default)
