"""When the certificates that a port uses expire."""

from pathlib import Path

from tests.wire.ca_files import DAY, PEM, Authority
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.tls.factory import ClientTLS, ServerTLS, TLSSettings


def test_expiries_follow_a_renewal_and_ignore_unrelated_cas(tmp_path):
    authority = Authority(tmp_path)
    with Path(authority.ca_file).open("ab") as bundle:
        for days in (1, 999):
            bundle.write(authority.issue("other", ends=days * DAY).certificate.public_bytes(PEM))
    pair = authority.issue("own", ends=5 * DAY)
    settings = TLSSettings(
        cert_file=pair.cert_file, key_file=pair.key_file, trusted_ca_file=authority.ca_file
    )
    for tls in (ServerTLS(settings, NullLog()), ClientTLS(settings, NullLog())):
        assert {file: one.not_after for file, one in tls.expiries()} == {
            pair.cert_file: pair.certificate.not_valid_after_utc,
            authority.ca_file: authority.certificate.not_valid_after_utc,
        }
        pair = authority.issue("own", ends=50 * DAY)
    assert not list(ClientTLS(TLSSettings(), NullLog()).expiries())
