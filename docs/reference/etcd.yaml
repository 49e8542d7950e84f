# Configuration of a member, with every key and its default.  To set one, remove its `#`.
#
#     trioetcd serve --config-file etcd.yaml
#
# With a file, flags and ETCD_* variables are ignored.  Write durations with their unit.
# Made by scripts/generate/flags.py.

# Member
#name: default  # Human-readable name for this member.
#data-dir: ''  # Path to the data directory; by default, the value of --name followed by .etcd.
#wal-dir: ''  # Path to a dedicated directory for the write-ahead log.
#snapshot-count: 10000  # Number of applied entries that triggers a snapshot.
#snapshot-catchup-entries: 5000  # Log entries kept after a snapshot, for followers that lag.
#max-wals: 5  # Log segments to keep (0 is unlimited).
#max-snapshots: 5  # Snapshot files to keep (0 is unlimited).
#heartbeat-interval: 100  # Time of a heartbeat interval (in milliseconds).
#election-timeout: 1000  # Time for an election to time out (in milliseconds).
#initial-election-tick-advance: true  # Start the first election early.
#listen-peer-urls: http://localhost:2380  # URLs to listen on for other members.
#listen-client-urls: http://localhost:2379  # URLs to listen on for clients.
#listen-client-http-urls: ''  # URLs to listen on for HTTP requests only.
#quota-backend-bytes: 0  # Database size at which the NOSPACE alarm is raised (0: 2 GiB).
#auto-reclaim: false  # Compact and defragment before old revisions fill the quota.
#reserve-defrag-space: false  # Refuse writes that leave no space to defragment.
#backend-batch-interval: 0s  # Maximum time between backend commits (0: 1s).
#backend-batch-limit: 0  # Maximum changes between backend commits (0: 10000).
#max-txn-ops: 128  # Maximum number of operations in a transaction.
#max-request-bytes: 1572864  # Largest request, in bytes.
#max-concurrent-streams: 4294967295  # Maximum number of open streams of a client.
#grpc-keepalive-min-time: 5s  # Shortest time between a client's pings.
#grpc-keepalive-interval: 2h0m0s  # Idle time after which the server pings (0: never).
#grpc-keepalive-timeout: 20s  # Time to wait for the response to a ping.
#enable-grpc-gateway: true  # Serve the JSON gateway.
#max-learners: 1  # Maximum number of learners.
#feature-gates: ''  # Optional features to turn on or off, as in LeaseCheckpoint=true,CompactHashCheck=true.
#reported-version: 3.6.0  # Version of etcd that the member reports and behaves like, from 3.4.0 to 3.7.99 (trioetcd only).

# Clustering
#initial-advertise-peer-urls: http://localhost:2380  # Peer URLs to advertise.
#initial-cluster: ''  # name=url pairs of the initial members, comma separated.
#founders: ''  # Like --initial-cluster, but members not in the list join automatically (trioetcd only).
#initial-cluster-state: new  # Initial cluster state ('new' or 'existing').
#initial-cluster-token: etcd-cluster  # Token that distinguishes clusters that are bootstrapped with the same URLs.
#advertise-client-urls: http://localhost:2379  # Client URLs to advertise.
#join: ''  # Client URLs of a cluster to join; ignored once the member has data (trioetcd only).
#replace: false  # With --join: replace the member of this --name, if it is down.
#replica: false  # With --join: serve clients as a read replica, without a vote.
#join-user: ''  # User with the role root, for --join or --founders.
#join-password: ''  # Password of --join-user; safer in ETCD_JOIN_PASSWORD.
#join-cert: ''  # Client certificate for --join (default: this member's certificate).
#join-key: ''  # Key of --join-cert.
#join-cacert: ''  # CA for --join (default: --trusted-ca-file, or the peer CA).
#discovery-srv: ''  # DNS domain whose SRV records list the initial members.
#discovery-srv-name: ''  # Suffix of the SRV names looked up.
#strict-reconfig-check: true  # Reject membership changes that would cause quorum loss.
#pre-vote: true  # Ask whether an election could be won before starting one.
#auto-compaction-retention: '0'  # History that auto-compaction keeps, such as 24h (0: no auto-compaction).
#auto-compaction-mode: periodic  # Unit of the retention: 'periodic' for time, 'revision' for revisions.

# Security
#client-crl-file: ''  # Path to the certificate revocation list.
#peer-certs-dir: ''  # Directory made by `util certs`, for mutual TLS between members (trioetcd only).
#self-signed-cert-validity: 1  # Years that self-signed certificates are valid.
#peer-crl-file: ''  # Path to the peers' certificate revocation list.
#cipher-suites: ''  # TLS cipher suites allowed, by Go's names.
#tls-min-version: TLS1.2  # Lowest TLS version allowed.
#tls-max-version: ''  # Highest TLS version allowed.
#cors: ''  # Origins of the web pages that are served; *: all.
#host-whitelist: '*'  # Host headers accepted on plain HTTP.

# Auth
#auth-token: simple  # Type of authentication tokens: 'simple' or 'jwt,…'.
#root-password-file: ''  # File with the password of root; a new cluster then begins with authentication enabled. ETCD_ROOT_PASSWORD may hold the password instead.
#bcrypt-cost: 10  # Cost of hashing passwords.
#auth-token-ttl: 300  # Seconds after its last use at which a simple token expires.

# Backup
#backup-to: ''  # Back up continuously to a shared directory, or s3://BUCKET/PREFIX.
#backup-mount-point: ''  # Mount point of the backup's volume; no backup or cluster begins until it is mounted.
#backup-retention: 168h0m0s  # How far back the backup can restore, such as 7d.
#backup-interval: 500ms  # Time between uploads; a restore can lack the writes since the last upload.
#backup-key-file: ''  # File with a random key that encrypts the backup.

# Logging
#logger: zap  # Logger; only zap is supported.
#log-outputs: default  # Where to log: stderr, stdout, /dev/null, or file paths.
#log-level: info  # Log level: debug, info, warn, error, panic, or fatal.
#log-format: json  # Log format: json or console.
#enable-log-rotation: false  # Rotate the log file.
#log-rotation-config-json: '{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}'  # Log rotation settings; maxsize is in MB.
#warning-apply-duration: 100ms  # Log entries that take longer than this to apply.
#warning-unary-request-duration: 300ms  # Log requests that take longer than this.
#debug: false  # Same as --log-level=debug.
#audit-log: ''  # File that records the user, request and result of every call.

# Monitoring
#metrics: basic  # Level of detail of the metrics: basic or extensive.
#listen-metrics-urls: ''  # More URLs to serve metrics and health on.
#enable-pprof: false  # Serve /debug/profile.
#enable-distributed-tracing: false  # Export a span for each sampled call; needs the optional tracing extra.
#distributed-tracing-address: localhost:4317  # Address of the OTLP collector (gRPC, without TLS).
#distributed-tracing-service-name: etcd  # service.name of the spans.
#distributed-tracing-instance-id: ''  # service.instance.id of the spans.
#distributed-tracing-sampling-rate: 0  # Calls to sample per million, among calls that are not part of a caller's trace.

# Checks and unsafe features
#auto-repair: true  # Recover a damaged or lost database or log automatically; if false, the member exits.
#scrub-interval: 10s  # Pause between background checks of the database's checksums (0: no checks).
#corrupt-check-time: 0s  # Time between comparisons of members' data (0: never).
#compact-hash-check-time: 1m0s  # Time between comparisons of compaction hashes.
#compaction-batch-limit: 1000  # Keys examined in one step of a compaction.
#compaction-sleep-interval: 10ms  # Pause between steps of a compaction. Unless set, it is skipped under heavy writes.
#watch-progress-notify-interval: 10m0s  # Time between progress notifications.
#bootstrap-defrag-threshold-megabytes: 0  # Defragment at startup if that frees at least this many megabytes.
#force-new-cluster: false  # Start a one-member cluster from existing data.
#unsafe-no-fsync: false  # Disable fsync; a crash of the machine can lose data.
#experimental-initial-corrupt-check: false  # Enable the feature gate InitialCorruptCheck.
#experimental-compact-hash-check-enabled: false  # Enable the feature gate CompactHashCheck.
#experimental-enable-lease-checkpoint: false  # Enable the feature gate LeaseCheckpoint.
#experimental-enable-lease-checkpoint-persist: false  # Enable the feature gate LeaseCheckpointPersist.

client-transport-security:
  #cert-file: ''  # Path to the TLS certificate of the client port.
  #key-file: ''  # Path to the key of --cert-file.
  #client-cert-file: ''  # Certificate the server uses as a client of itself.
  #client-key-file: ''  # Key of --client-cert-file.
  #client-cert-auth: false  # Require client certificates from --trusted-ca-file.
  #trusted-ca-file: ''  # Path to the CA of client certificates.
  #auto-tls: false  # Make a self-signed certificate for clients.
  #allowed-cn: ''  # Allowed common names of client certificates (trioetcd only).
  #allowed-hostname: ''  # Host names, one of which a client certificate must be valid for.

peer-transport-security:
  #cert-file: ''  # Path to the TLS certificate of the peer port.
  #key-file: ''  # Path to the key of --peer-cert-file.
  #client-cert-file: ''  # Certificate used to connect to other members.
  #client-key-file: ''  # Key of --peer-client-cert-file.
  #client-cert-auth: false  # Require certificates of other members.
  #trusted-ca-file: ''  # Path to the CA of other members' certificates.
  #auto-tls: false  # Make a self-signed certificate for other members.
  #allowed-cn: ''  # Allowed common names of peer certificates.
  #allowed-hostname: ''  # Host names, one of which a peer certificate must be valid for.
  #skip-client-san-verification: false  # Do not match a connecting member's address against its certificate.

socket-options:
  #reuse-port: false  # Set SO_REUSEPORT on listeners.

discovery-config:
  #token: ''  # Token of the v3 discovery service.
  client:
    #endpoints: ''  # Endpoints of the v3 discovery service.
    #dial-timeout: 2s  # Dial timeout of the v3 discovery service.
    #request-timeout: 5s  # Request timeout of the v3 discovery service.
    secure:
      #cert: ''  # Client certificate for the discovery service.
      #key: ''  # Key of --discovery-cert.
      #cacert: ''  # CA of the discovery service.
      #insecure-transport: true  # Talk to the discovery service without TLS.
      #insecure-skip-tls-verify: false  # Do not verify the discovery service.
    auth:
      #username: ''  # User of the discovery service.
      #password: ''  # Password of the discovery service.
