"""The flags of `grpc-proxy start`, which are those of etcd 3.6 and 3.7, and their checks.

Source: etcd server/etcdmain/grpc_proxy.go.
"""

from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.pflag import Flag, Parsed
from trioetcd.wire.http2.limits import MAX_STREAMS
from trioetcd.wire.tls.settings import VERSIONS

FLAGS = {
    "listen-addr": Flag("127.0.0.1:23790", "address at which clients connect"),
    "metrics-addr": Flag("", "URL of a further port that has only the HTTP endpoints"),
    "namespace": Flag("", "prefix that is added to the keys of all requests"),
    # The cluster
    "endpoints": Flag(("127.0.0.1:2379",), "client addresses of the members, separated by commas"),
    "endpoints-auto-sync-interval": Flag(
        0.0, "how often to take the endpoints from the member list; 0: never"
    ),
    "discovery-srv": Flag("", "domain whose SRV records name the members"),
    "discovery-srv-name": Flag("", "suffix of the service name in those records"),
    "insecure-discovery": Flag(
        False, "also use discovered members that have no certificate for the domain"
    ),
    "dial-keepalive-time": Flag(0.0, "idle time after which the proxy pings a member; 0: never"),
    "dial-keepalive-timeout": Flag(20.0, "how long to wait for a member's response to a ping"),
    "permit-without-stream": Flag(False, "also ping members while no call is open"),
    "max-send-bytes": Flag(1_572_864, "size of the largest request to a member", kind="int"),
    "max-recv-bytes": Flag((1 << 31) - 1, "size of the largest response from a member", kind="int"),
    "cacert": Flag("", "CAs that may sign the members' certificates"),
    "cert": Flag("", "certificate that the proxy shows to members; it must have no common name"),
    "key": Flag("", "private key of --cert"),
    "insecure-skip-tls-verify": Flag(False, "accept any certificate from a member"),
    # The clients
    "cert-file": Flag("", "certificate that the proxy shows to clients"),
    "key-file": Flag("", "private key of --cert-file"),
    "trusted-ca-file": Flag("", "require client certificates that one of these CAs has signed"),
    "client-crl-file": Flag("", "revocation list for client certificates"),
    "auto-tls": Flag(False, "show clients a self-signed certificate"),
    "self-signed-cert-validity": Flag(1, "years for which that certificate is valid", kind="uint"),
    "data-dir": Flag("default.proxy", "directory for the certificate of --auto-tls"),
    "listen-cipher-suites": Flag((), "TLS 1.2 cipher suites for clients, separated by commas"),
    "tls-min-version": Flag("TLS1.2", "oldest TLS version for clients: TLS1.2 or TLS1.3"),
    "tls-max-version": Flag("", "newest TLS version for clients; empty: no limit"),
    "cors": Flag((), "origins of web pages whose requests are served, separated by commas; *: all"),
    "grpc-keepalive-min-time": Flag(5.0, "shortest time that a client must leave between pings"),
    "grpc-keepalive-interval": Flag(
        7200.0, "idle time after which the proxy pings a client; 0: never"
    ),
    "grpc-keepalive-timeout": Flag(20.0, "how long to wait for a client's response to a ping"),
    "max-concurrent-streams": Flag(MAX_STREAMS, "most open calls on one connection", kind="uint"),
    # The member list
    "advertise-client-url": Flag(
        "127.0.0.1:23790", "the proxy's address in the member list; empty: list the real members"
    ),
    "resolver-prefix": Flag("", "prefix under which proxies register, so that each lists them all"),
    "resolver-ttl": Flag(0, "seconds after which a dead proxy's registration expires", kind="int"),
    # Diagnosis
    "debug": Flag(False, "log at the debug level"),
    "enable-pprof": Flag(False, "serve stack samples at /debug/profile"),
    "experimental-serializable-ordering": Flag(False, "not supported"),
    "experimental-leasing-prefix": Flag("", "not supported"),
    "experimental-enable-grpc-logging": Flag(False, "not supported"),
}


def check_flags(parsed: Parsed) -> None:
    """Raises CommandFailed; where etcd has the same check, the message begins like etcd's."""
    for name in FLAGS:
        if name.startswith("experimental-") and parsed.is_on(name):
            raise CommandFailed(f"--{name} is not supported by trioetcd; remove the flag")
    if parsed.number("max-concurrent-streams") > MAX_STREAMS:
        raise CommandFailed(f"--max-concurrent-streams must be at most {MAX_STREAMS}")
    _check_resolver(parsed)
    _check_tls(parsed)


def _check_resolver(parsed: Parsed) -> None:
    prefix, ttl = parsed.text("resolver-prefix"), parsed.number("resolver-ttl")
    if prefix and ttl < 1:
        raise CommandFailed(f"invalid resolver-ttl {ttl}: --resolver-prefix needs at least 1")
    if ttl > 0 and not prefix:
        raise CommandFailed('invalid resolver-prefix "": --resolver-ttl needs a prefix')
    if prefix and not parsed.text("advertise-client-url"):
        raise CommandFailed('invalid advertise-client-url "": --resolver-prefix needs an address')


def _check_tls(parsed: Parsed) -> None:
    if parsed.text("client-crl-file") and not parsed.text("trusted-ca-file"):
        raise CommandFailed(
            "--client-crl-file needs --trusted-ca-file, without which the proxy asks no client "
            "for a certificate"
        )
    if parsed.is_on("auto-tls") and not parsed.number("self-signed-cert-validity"):
        raise CommandFailed("--self-signed-cert-validity must be greater than 0")
    for name in ("tls-min-version", "tls-max-version"):
        if parsed.text(name) not in ("", *VERSIONS):
            raise CommandFailed(f"{name} is invalid: it must be {' or '.join(VERSIONS)}")
    oldest, newest = parsed.text("tls-min-version"), parsed.text("tls-max-version")
    if newest and oldest > newest:
        raise CommandFailed(f"min version ({oldest}) is greater than max version ({newest})")
    if oldest == "TLS1.3" and any(parsed.words("listen-cipher-suites")):
        raise CommandFailed("cipher suites cannot be configured when only TLS1.3 is enabled")
