"""The TLS settings of a port or a client, with Go's names of versions and cipher suites.

Source: etcd client/pkg/transport (TLSInfo); Go crypto/tls (CipherSuites); OpenSSL ciphers(1).
"""

import os
from dataclasses import dataclass, fields

from trioetcd.wire.certificates.names import OwnerNames
from trioetcd.wire.support.field_types import NO_FILE, NO_TEXTS, FileName, Texts
from trioetcd.wire.tls.errors import PeerRefused, TLSError

ALPN = ("h2", "http/1.1")  # protocols of a port, in order of preference
VERSIONS = ("TLS1.2", "TLS1.3")
RECORD_BYTES = 16384  # most plaintext in one TLS record


@dataclass(frozen=True, kw_only=True)
class TLSSettings:
    """The TLS settings of a client, or of a port at which a member listens.

    Files are given as paths, and an empty string means that there is no such file.  A leading `~`
    stands for the home directory.
    """

    # This side's certificate in PEM format, followed by any intermediate certificates.
    cert_file: FileName = NO_FILE
    key_file: FileName = NO_FILE  # The private key of `cert_file`.
    # The certificate for outgoing connections.  If it is empty, `cert_file` is used.
    client_cert_file: FileName = NO_FILE
    client_key_file: FileName = NO_FILE  # The private key of `client_cert_file`.
    # The CAs that may sign the other side's certificate.  If it is empty, outgoing connections
    # trust the system's CAs.
    trusted_ca_file: FileName = NO_FILE
    crl_file: FileName = NO_FILE  # A file with certificate revocation lists.
    # Require a certificate from every client of the port.  This needs `trusted_ca_file`.
    client_cert_auth: bool = False
    # If this is not empty, a client's certificate must have one of these common names.
    allowed_cn: Texts = NO_TEXTS
    # If this is not empty, a client's certificate must be valid for one of these hosts.
    allowed_hostname: Texts = NO_TEXTS
    # Require that a client's certificate matches the address from which it connects.
    checks_addresses: bool = False
    # Require that a client's certificate names a host, as a member's does and a user's does not.
    requires_host: bool = False
    min_version: str = "TLS1.2"  # The oldest version to accept: "TLS1.2" or "TLS1.3".
    max_version: str = ""  # The newest version to accept.  If it is empty, there is no limit.
    # The cipher suites for TLS 1.2, by their names in Go.  If it is empty, etcd's defaults apply.
    cipher_suites: Texts = NO_TEXTS
    skip_verify: bool = False  # Accept any certificate from a server.  This is insecure.
    # The name that a server's certificate must have.  If it is empty, the host in the URL is used.
    server_name: str = ""

    def __post_init__(self) -> None:
        for field in fields(self):
            if field.name.endswith("_file") and (path := getattr(self, field.name)):
                object.__setattr__(self, field.name, os.path.expanduser(path))
            elif isinstance(texts := getattr(self, field.name), list):
                object.__setattr__(self, field.name, tuple(texts))

    @property
    def _requires_client_certificate(self) -> bool:
        """Whether clients must have a certificate; as in etcd, a trusted CA implies it."""
        return self.client_cert_auth or bool(self.trusted_ca_file)

    @property
    def _shown_to_servers(self) -> tuple[str, str]:
        """The certificate and key files for outgoing connections; empty if there are none."""
        if self.client_cert_file:
            return self.client_cert_file, self.client_key_file
        return self.cert_file, self.key_file

    @property
    def _files(self) -> tuple[str, ...]:
        return (
            self.cert_file,
            self.key_file,
            self.client_cert_file,
            self.client_key_file,
            self.trusted_ca_file,
            self.crl_file,
        )


def check_versions(settings: TLSSettings) -> None:
    """Raises TLSError."""
    for name in (settings.min_version, settings.max_version):
        if name and name not in VERSIONS:
            raise TLSError(f'unexpected TLS version "{name}" (must be one of: TLS1.2, TLS1.3)')


def check_allowed(settings: TLSSettings, peer: OwnerNames) -> None:
    """Raise PeerRefused unless the peer has an allowed common name and an allowed host name."""
    names, hosts = settings.allowed_cn, settings.allowed_hostname
    if (names and peer.common_name not in names) or (hosts and not any(map(peer.matches, hosts))):
        raise PeerRefused("client certificate authentication failed")


# As in Go, TLS 1.3 always has all of its suites, whichever are named.
TLS13_SUITES = (
    "TLS_AES_128_GCM_SHA256",
    "TLS_AES_256_GCM_SHA384",
    "TLS_CHACHA20_POLY1305_SHA256",
)
# The suites of TLS 1.2 that etcd 3.6 enables by default.
DEFAULT_SUITES = (
    "ECDHE+AESGCM:ECDHE+CHACHA20:"
    "ECDHE-ECDSA-AES128-SHA:ECDHE-RSA-AES128-SHA:ECDHE-ECDSA-AES256-SHA:ECDHE-RSA-AES256-SHA"
)
SUITES = {
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256": "ECDHE-RSA-AES128-GCM-SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384": "ECDHE-RSA-AES256-GCM-SHA384",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256": "ECDHE-ECDSA-AES128-GCM-SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384": "ECDHE-ECDSA-AES256-GCM-SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256": "ECDHE-RSA-CHACHA20-POLY1305",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256": "ECDHE-ECDSA-CHACHA20-POLY1305",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305": "ECDHE-RSA-CHACHA20-POLY1305",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305": "ECDHE-ECDSA-CHACHA20-POLY1305",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256": "ECDHE-RSA-AES128-SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256": "ECDHE-ECDSA-AES128-SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA": "ECDHE-RSA-AES128-SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA": "ECDHE-RSA-AES256-SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA": "ECDHE-ECDSA-AES128-SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA": "ECDHE-ECDSA-AES256-SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA": "ECDHE-RSA-DES-CBC3-SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA": "ECDHE-RSA-RC4-SHA",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA": "ECDHE-ECDSA-RC4-SHA",
    "TLS_RSA_WITH_AES_128_GCM_SHA256": "AES128-GCM-SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384": "AES256-GCM-SHA384",
    "TLS_RSA_WITH_AES_128_CBC_SHA256": "AES128-SHA256",
    "TLS_RSA_WITH_AES_128_CBC_SHA": "AES128-SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA": "AES256-SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA": "DES-CBC3-SHA",
    "TLS_RSA_WITH_RC4_128_SHA": "RC4-SHA",
}


def openssl_suites(names: tuple[str, ...]) -> str:
    """Return the named suites of TLS 1.2 as an OpenSSL cipher list; empty if there are none.

    Raises:
        ValueError: a suite is unknown; the message is etcd's.
    """
    chosen = []
    for name in names:
        if name in SUITES:
            chosen.append(SUITES[name])
        elif name not in TLS13_SUITES:
            raise ValueError(f'unexpected TLS cipher suite "{name}"')
    return ":".join(chosen)
