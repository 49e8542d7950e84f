"""What applications see when a member closes their connections for a revoked certificate.

This is a row of `test_answers.py` that needs TLS, and therefore has its own member.
"""

import ssl
from contextlib import ExitStack
from pathlib import Path

import grpc
import pytest

from tests.interop.answers import calls
from tests.interop.answers.applications import PATIENCE, Etcdctl, Gateway, Grpcio
from tests.interop.answers.calls import FIRST, SECOND, WATCHED
from tests.interop.processes import GO
from tests.polling import wait_until
from tests.wire.ca_files import Authority, Pair
from trioetcd import TLSSettings, blocking
from trioetcd.wire.tls.revocation_watch import CLOSED

pytestmark = pytest.mark.realtime
IMPATIENT = "--dial-timeout=1s", "--command-timeout=1s"


def applications_of(stack: ExitStack, url: str, ca_file: str, own: Pair, home: Path) -> list:
    """Go's clients, grpcio and the gateway's client, all with the same certificate."""
    address = url.removeprefix("https://")
    flags = f"--cacert={ca_file}", f"--cert={own.cert_file}", f"--key={own.key_file}"
    files = (Path(name).read_bytes() for name in (ca_file, own.key_file, own.cert_file))
    python = Grpcio([address], grpc.ssl_channel_credentials(*files))
    stack.enter_context(python.channel)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(ca_file)
    context.load_cert_chain(own.cert_file, own.key_file)
    go = [Etcdctl(version, [url], home, *flags) for version in GO.values()]
    return [*go, python, Gateway([address], context)]


def test_open_watches_get_nothing_more_and_go_resumes_with_a_new_certificate(tmp_path, caplog):
    authority, crl_file = Authority(tmp_path), str(tmp_path / "crl")
    member, revoked, other = map(authority.issue, ("member", "app", "other"))
    authority.revoke(crl_file)
    files = {"trusted_ca_file": authority.ca_file, "crl_file": crl_file}
    tls = TLSSettings(cert_file=member.cert_file, key_file=member.key_file, **files)
    with (
        blocking.open_node(listen=["https://127.0.0.1:0"], tls=tls) as node,
        node.client() as client,
        ExitStack() as stack,
    ):

        def open_watches(own: Pair) -> dict:
            found = applications_of(stack, node.client_urls[0], authority.ca_file, own, tmp_path)
            watches = {one: one.start(calls.watch(""), None) for one in found}
            for seen in watches.values():
                stack.callback(seen.abandon)
            wait_until(lambda: all(FIRST in seen.text for seen in watches.values()), PATIENCE)
            return watches

        client.put(WATCHED, FIRST)
        closed, spared = open_watches(revoked), open_watches(other)
        authority.revoke(f"{crl_file}.new", revoked)
        Path(f"{crl_file}.new").replace(crl_file)
        wait_until(lambda: CLOSED in caplog.text, PATIENCE)
        assert f"connections={len(closed)}" in caplog.text
        client.put(WATCHED, SECOND)
        wait_until(lambda: all(SECOND in seen.text for seen in spared.values()), PATIENCE)

        *go, (_, python), (_, over_http) = closed.items()
        wait_until(lambda: python.is_over and over_http.is_over, PATIENCE)
        assert python.error.startswith("UNAVAILABLE")
        assert "IncompleteRead" in over_http.error
        put = calls.put("refused")
        for application, _ in go:
            seen = application.start(put._replace(words=(*put.words, *IMPATIENT)), None)
            wait_until(lambda seen=seen: seen.is_over, PATIENCE)
            assert "context deadline exceeded" in seen.error, application.name
        assert client.get("refused") is None
        assert not any(SECOND in seen.text for seen in closed.values())
        assert not any(seen.is_over for _, seen in go)

        authority.issue("app")  # Go's client reads its files for each connection
        wait_until(lambda: all(SECOND in seen.text for _, seen in go), PATIENCE)
        for application, seen in go:
            assert (seen.text.count(FIRST), seen.text.count(SECOND)) == (1, 1), application.name
