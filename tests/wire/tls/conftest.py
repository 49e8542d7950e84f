"""A CA, and a server that asks clients for its certificates."""

from pathlib import Path

import pytest

from tests.wire.ca_files import Authority
from trioetcd.wire.tls.factory import TLSSettings


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path)


@pytest.fixture
def settings(authority: Authority) -> TLSSettings:
    """Of a server that wants client certificates."""
    server = authority.issue("server")
    return TLSSettings(
        cert_file=server.cert_file,
        key_file=server.key_file,
        trusted_ca_file=authority.ca_file,
        client_cert_auth=True,
    )
