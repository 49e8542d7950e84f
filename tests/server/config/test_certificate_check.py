"""At startup a member warns of its certificates that others will reject, with a remedy."""

import datetime
from pathlib import Path

import pytest

from tests.server.config.loading import configured
from tests.wire.certificates.forge import (
    BOTH,
    CLIENT,
    DAY,
    KEY_ENCIPHERMENT,
    SERVER,
    Issued,
    authority,
    key_usage,
    make,
    names,
    usages,
    write_certificates,
)
from tests.wire.ports import LinesLog
from trioetcd.server.config.certificate_check import warn_of_certificates

ROOT = authority("root")
type Line = tuple[str, str]


def warnings(
    folder: Path, own: Issued, trusted: Issued = ROOT, host: str = "localhost", kind: str = "peer-"
) -> list[Line]:
    """Messages, with their reasons, of a member that shows `own` to members or to clients."""
    cert_file, key_file = own.write(folder, "own")
    write_certificates(folder / "ca.pem", [trusted])
    role = "peer" if kind else "client"
    advertised = "initial-advertise-peer-urls" if kind else "advertise-client-urls"
    config = configured(
        f"--listen-{role}-urls=https://127.0.0.1:1",
        f"--{advertised}=https://{host}:1",
        f"--initial-cluster=default=https://{host}:1" if kind else "--name=default",
        f"--{kind}cert-file={cert_file}",
        f"--{kind}key-file={key_file}",
        f"--{kind}trusted-ca-file={folder}/ca.pem",
    )
    log = LinesLog()
    refusals = warn_of_certificates(config, datetime.datetime.now(datetime.UTC), log)
    is_refused = any(message == "certificate will be refused" for _, message, _ in log.lines)
    assert bool(refusals) == (is_refused and role == "peer")  # then it does not join
    for level, _, fields in log.lines:
        assert level == "warning"
        assert str(fields["file"]).startswith(str(folder))
        assert str(fields["remedy"]).startswith("trioetcd util certs ")
    return [(message, str(fields["error"])) for _, message, fields in log.lines]


def test_valid_certificates_cause_no_warning(tmp_path: Path):
    good = make("m0", ROOT, names(), BOTH)
    assert warnings(tmp_path, good) == warnings(tmp_path, good, kind="") == []
    # Clients may be of another authority than the server.
    assert warnings(tmp_path, good, authority("another"), kind="") == []


@pytest.mark.parametrize(
    ("own", "host", "reason"),
    [
        (
            make("m0", ROOT, names(), usages(SERVER)),
            "localhost",
            "extendedKeyUsage lacks clientAuth",
        ),
        (
            make("m0", ROOT, names(), usages(CLIENT)),
            "localhost",
            "extendedKeyUsage lacks serverAuth",
        ),
        (
            make("localhost", ROOT, BOTH),
            "localhost",
            "subjectAltName names no host, and the common name does not count",
        ),
        (
            make("m0", ROOT, names("a", "b"), BOTH),
            "10.0.0.1",
            "subjectAltName: x509: certificate is valid for a, b, not 10.0.0.1",
        ),
        (
            make("m0", authority("another"), names(), BOTH),
            "localhost",
            "x509: certificate signed by unknown authority",
        ),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_certificate_that_peers_will_reject_causes_a_warning(
    tmp_path: Path, own: Issued, host: str, reason: str
):
    found = warnings(tmp_path, own, host=host)
    assert ("certificate will be refused", reason) in found
    assert {message for message, _ in found} == {"certificate will be refused"}


def test_a_certificate_that_some_clients_reject_causes_a_warning(tmp_path: Path):
    own = make("m0", ROOT, names(), key_usage(KEY_ENCIPHERMENT))
    [(message, reason)] = warnings(tmp_path, own, kind="")
    assert message == "certificate will be refused by some programs"
    assert reason.startswith("keyUsage lacks digitalSignature")


def test_a_certificate_that_cannot_be_read_here_does_not_stop_the_member(tmp_path: Path):
    (tmp_path / "own.pem").write_text("nothing")
    config = configured(
        "--listen-client-urls=https://127.0.0.1:1",
        "--advertise-client-urls=https://a:1",
        f"--cert-file={tmp_path}/own.pem",
        f"--key-file={tmp_path}/own.pem",
    )
    log = LinesLog()
    warn_of_certificates(config, datetime.datetime.now(datetime.UTC), log)
    assert [message for _, message, _ in log.lines] == ["certificate will be refused"]


def test_expiry_causes_a_warning(tmp_path: Path):
    assert not warnings(tmp_path, make("m0", ROOT, names(), BOTH, ends=9 * DAY))  # short-lived
    soon = make("m0", ROOT, names(), BOTH, begins=-90 * DAY, ends=9 * DAY)
    assert {message for message, _ in warnings(tmp_path, soon)} == {"certificate expires soon"}
    late = make("m0", ROOT, names(), BOTH, begins=-9 * DAY, ends=-DAY)
    assert [reason[:12] for _, reason in warnings(tmp_path, late, kind="")] == ["notAfter was"]
    ended = authority("ended", begins=-9 * DAY, ends=-DAY)
    good = make("m0", ROOT, names(), BOTH)
    [(message, _)] = warnings(tmp_path, good, ended, kind="")
    assert message == "all trusted CAs have expired"
