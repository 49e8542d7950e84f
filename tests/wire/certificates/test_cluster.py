"""A cluster with the certificates of the guide that most people follow, and a renewed CA."""

import json
import subprocess
from pathlib import Path

import pytest

from tests.interop.trio_of_servers import NAMES, Trio, started, until_one_leads
from tests.prerequisites import require_program
from tests.wire.certificates.forge import (
    BOTH,
    DATA_ENCIPHERMENT,
    KEY_ENCIPHERMENT,
    authority,
    issuer_key_id,
    key_usage,
    make,
    names,
    write_certificates,
)

pytestmark = pytest.mark.realtime


def test_members_clients_and_the_gateway_accept_them(tmp_path: Path):
    """As Kubernetes' page on certificates has people make them with openssl."""
    old = authority("cluster")
    own = make(
        "etcd",
        old,
        names(),
        key_usage(KEY_ENCIPHERMENT, DATA_ENCIPHERMENT),
        BOTH,
        issuer_key_id(b"id", old),
        key="RSA-2048",
    )
    own.write(tmp_path, "etcd")
    write_certificates(tmp_path / "ca.pem", [authority("cluster", key=old.key)])
    cluster = Trio(tmp_path, "https", certificates=tmp_path)
    files = [
        f"--{kind}{flag}={tmp_path}/{file}"
        for kind in ("", "peer-")
        for flag, file in (
            ("cert-file", "etcd.pem"),
            ("key-file", "etcd-key.pem"),
            ("trusted-ca-file", "ca.pem"),
        )
    ]
    flags = [*files, "--client-cert-auth", "--peer-client-cert-auth"]
    members = [cluster.member(name, *flags) for name in NAMES]
    with started(members):
        leader = until_one_leads(members)
        for version in ("3.4", "3.5"):
            leader.etcdctl("put", "a", version, version=version)
            for member in members:
                assert member.etcdctl("get", "a", version=version).stdout == f"a\n{version}\n"
        found = subprocess.run(
            [
                require_program("curl"),
                *("--silent", "--show-error", "--data", '{"key": "YQ=="}'),
                "--insecure",  # OpenSSL does not know the authority again
                *("--cert", tmp_path / "etcd.pem", "--key", tmp_path / "etcd-key.pem"),
                f"https://{leader.address}/v3/kv/range",
            ],
            check=True,
            capture_output=True,
            timeout=30,
        )
        assert json.loads(found.stdout)["kvs"][0]["value"] == "My41"  # 3.5
        warned = [line for member in members for line in member.log if "will be refused" in line]
        assert warned == []
