"""`trioetcd util certs`: its certificates are accepted by trioetcd, by Go's etcd and by openssl."""

import json
import stat
import subprocess

import pytest

from tests.free_port import free_port
from tests.interop.processes import GO, running
from tests.prerequisites import require_program
from tests.wire.certificates import forge
from trioetcd import TLSSettings, open_client


@pytest.fixture
def certs(run, tmp_path):
    folder = tmp_path / "certs"

    def command(*words: object):
        return run("certs", *words, "--dir", folder)

    command.folder = folder
    assert command("init").status == 0
    assert command("node", "infra0", "--hosts", "localhost,127.0.0.1").status == 0
    assert command("client", "root").status == 0
    return command


def openssl(*words: object) -> str:
    done = subprocess.run(
        [require_program("openssl"), *map(str, words)],
        capture_output=True,
        text=True,
        timeout=30,
        check=True,
    )
    return done.stdout


@pytest.mark.slow
def test_openssl_verifies_the_certificates(certs):
    folder = certs.folder
    for name in ("infra0", "root"):
        assert "OK" in openssl("verify", "-CAfile", folder / "ca.pem", folder / f"{name}.pem")
    text = openssl("x509", "-in", folder / "infra0.pem", "-noout", "-text")
    for words in ("DNS:localhost", "IP Address:127.0.0.1", "TLS Web Server Authentication"):
        assert words in text
    assert "TLS Web Server" not in openssl("x509", "-in", folder / "root.pem", "-noout", "-text")


def test_keys_are_for_their_owner_alone_and_nothing_is_overwritten(certs):
    folder = certs.folder
    for key in folder.glob("*-key.pem"):
        assert stat.S_IMODE(key.stat().st_mode) == 0o600
    before = (folder / "ca.pem").read_bytes()
    again = certs("init")
    assert again.status == 1
    assert "already exists" in again.err
    assert (folder / "ca.pem").read_bytes() == before
    assert certs("init", "--force").status == 0
    assert (folder / "ca.pem").read_bytes() != before
    assert certs("check").status == 1  # the others are of the old CA


def test_check_warns_of_a_certificate_that_etcd_36_rejects(run, tmp_path):
    """The files have empty lines, as if pasted, and a name that `cryptography` cannot parse."""
    ca = forge.authority(forge.distinguished_name(forge.attribute(forge.CN, "*", forge.PRINTABLE)))
    for name, one in (("ca", ca), ("old", forge.make("old", ca, forge.names(), serial=-1))):
        (tmp_path / f"{name}.pem").write_bytes(one.pem.replace(b"\n", b"\n\n"))
    for arguments in (["--dir", tmp_path], [tmp_path / "ca.pem", tmp_path / "old.pem"]):
        done = run("certs", "check", *arguments)
        assert done.status == 0
        [warning] = [line for line in done.out.splitlines() if line.startswith("warning: ")]
        assert warning.endswith("old: the serial number is negative, which etcd 3.6 rejects")


@pytest.mark.parametrize("weakness", [{"digest": "SHA1"}, {"key": "RSA-768"}])
def test_check_fails_for_a_weak_certificate_until_it_is_renewed(run, tmp_path, weakness):
    ca = forge.authority("ca", ends=900 * forge.DAY)
    old = forge.make("old", ca, forge.names(), forge.BOTH, ends=90 * forge.DAY, **weakness)
    for name, one in (("ca", ca), ("old", old)):
        (tmp_path / f"{name}.pem").write_bytes(one.pem)
        (tmp_path / f"{name}-key.pem").write_bytes(forge.key_pem(one.key))
    checks = ["--dir", tmp_path], [tmp_path / "ca.pem", tmp_path / "old.pem"]
    failed = [run("certs", "check", *arguments) for arguments in checks]
    assert [(one.status, "is too weak" in one.err) for one in failed] == [(1, True)] * 2
    assert f"trioetcd util certs renew old --rekey --dir {tmp_path}" in failed[0].err
    assert run("certs", "renew", "old", "--rekey", "--dir", tmp_path).status == 0
    assert [run("certs", "check", *arguments).status for arguments in checks] == [0, 0]


@pytest.mark.slow
def test_certificates_are_shown_checked_and_renewed(certs):
    rows = {row["name"]: row for row in certs("show", "-w", "json").json}
    assert rows["ca"]["ca"] is True
    assert rows["infra0"]["hosts"] == ["localhost", "127.0.0.1"]
    assert rows["infra0"]["usages"] == ["server", "client"]
    assert rows["root"]["subject"] == "root"
    assert rows["root"]["daysLeft"] in (364, 365)
    assert "infra0" in certs("show").out
    assert [row["name"] for row in certs("show", "root", "-w", "json").json] == ["root"]
    assert certs("check").status == 0
    assert certs("client", "short", "--days", "5", "--key", "rsa").status == 0
    soon = certs("check")
    assert soon.status == 1
    assert "short expires in" in soon.err
    assert f"trioetcd util certs renew short --dir {certs.folder}\n" in soon.err
    key = (certs.folder / "short-key.pem").read_bytes()
    assert certs("renew", "short").status == 0
    assert (certs.folder / "short-key.pem").read_bytes() == key
    assert certs("renew", "short", "--rekey").status == 0
    assert (certs.folder / "short-key.pem").read_bytes() != key
    assert certs("check").status == 0


@pytest.mark.quick(3)
@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["node", "x"], "needs --hosts"),
        (["node"], "requires the member's name"),
        (["client", "a/b"], "invalid certificate name"),
        (["client", "ca"], "invalid certificate name"),
        (["client", "x", "--key", "dsa"], "ecdsa or rsa"),
        (["client", "x" * 65], "length must be"),
        (["client", "x", "--days", "99999999"], "out of range"),
        (["client", "x", "--days", "0"], "--days must be more than 0"),
        (["show", "root", "nobody"], "has no certificate named 'nobody'"),
        (["check", "root"], "open root: no such file or directory"),
        (["init", "--force", "--name="], "length must be"),
        (["node", "x", "--hosts", "https://10.0.0.1:2380"], "not a valid hostname or IP address"),
        (["node", "x", "--hosts", "*.a.lan,a b"], "or IP address: 'a b'"),
        (["node", "x", "y", "--hosts=a"], "only one name, but several were given: x y"),
        (["client"], "requires the user's name"),
        (["renew"], "requires the names of certificates"),
        (["renew", "nobody"], "no such file"),
        (["renew", "ca"], "a CA cannot be renewed"),
    ],
)
def test_mistakes_get_a_message(certs, words, said):
    done = certs(*words)
    assert done.status != 0
    assert said in done.err


def test_broken_files_are_named(certs):
    (certs.folder / "root.pem").write_text("no certificate")
    assert "root.pem: no PEM certificate found" in certs("show").err
    assert "no PEM certificate found" in certs("renew", "root").err


@pytest.mark.slow
def test_any_files_can_be_checked(certs, tmp_path):
    folder = certs.folder
    good = certs("check", folder / "infra0.pem", folder / "infra0-key.pem", folder / "ca.pem")
    assert good.status == 0
    assert "infra0.pem: infra0: for servers and clients, until " in good.out
    assert certs("check", folder / "infra0.pem", "--days", "1000").status == 1
    container = tmp_path / "client.p12"
    openssl(
        *("pkcs12", "-export", "-in", folder / "root.pem", "-inkey", folder / "root-key.pem"),
        *("-out", container, "-passout", "pass:x"),
    )
    refused = certs("check", container, folder / "root.pem")
    assert refused.status == 1
    assert (
        f"`openssl pkcs12 -in {container} -nodes -out {container}.pem` converts it" in refused.err
    )
    assert "root.pem: root: for clients, until " in refused.out


@pytest.mark.slow
@pytest.mark.parametrize(
    ("subject", "extensions"),
    [
        ("/O=curl", ["extendedKeyUsage=clientAuth"]),
        ("/C=DE/O=system:masters/OU=a/OU=b/CN=root", ["extendedKeyUsage=serverAuth"]),
        ("/CN=a", ["subjectAltName=DNS:a,IP:::1,URI:spiffe://a/b,email:a@b"]),
        ("/", ["subjectAltName=critical,DNS:a"]),
    ],
)
def test_a_renewal_keeps_the_subject_the_names_and_the_uses(certs, subject, extensions):
    folder = certs.folder
    openssl(
        *("req", "-x509", "-CA", folder / "ca.pem", "-CAkey", folder / "ca-key.pem", "-noenc"),
        *("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-subj", subject),
        *(word for one in ["basicConstraints=CA:FALSE", *extensions] for word in ("-addext", one)),
        *("-keyout", folder / "own-key.pem", "-out", folder / "own.pem"),
    )
    show = ("x509", "-in", folder / "own.pem", "-noout", "-subject", "-serial", "-ext")
    before = openssl(*show, "subjectAltName,extendedKeyUsage").splitlines()
    assert certs("renew", "own").status == 0
    after = openssl(*show, "subjectAltName,extendedKeyUsage").splitlines()
    assert [line[:7] for line in set(before) ^ set(after)] == ["serial="] * 2


def test_a_certificate_for_the_json_api_has_no_common_name_even_after_a_renewal(certs):
    for command in (("client", "patroni", "--no-common-name"), ("renew", "patroni")):
        assert certs(*command).status == 0
        subject = openssl("x509", "-in", certs.folder / "patroni.pem", "-noout", "-subject")
        assert subject.replace(" ", "") == "subject=O=patroni\n"
    assert certs("check").status == 0
    files = (str(certs.folder / name) for name in ("patroni.pem", "ca.pem"))
    assert "certs client NAME --no-common-name`" in certs("check", "--days=400", *files).err


def test_several_are_renewed_at_once_or_none_of_them(certs):
    files = [certs.folder / "root.pem", certs.folder / "infra0.pem"]
    before = [path.read_bytes() for path in files]
    assert "nobody.pem" in certs("renew", "root", "infra0", "nobody").err
    assert [path.read_bytes() for path in files] == before
    assert certs("renew", "root", "infra0").status == 0
    assert not set(before) & {path.read_bytes() for path in files}


@pytest.mark.parametrize("kind", ["trioetcd", *GO])
@pytest.mark.realtime
async def test_servers_and_clients_authenticate_with_the_certificates(certs, kind, tmp_path):
    folder = certs.folder
    url = f"https://127.0.0.1:{free_port()}"
    flags = [
        f"--listen-client-urls={url}",
        f"--advertise-client-urls={url}",
        f"--cert-file={folder}/infra0.pem",
        f"--key-file={folder}/infra0-key.pem",
        f"--trusted-ca-file={folder}/ca.pem",
        "--client-cert-auth",
    ]
    with running(kind, tmp_path / "server", flags):
        known = TLSSettings(
            trusted_ca_file=f"{folder}/ca.pem",
            client_cert_file=f"{folder}/root.pem",
            client_key_file=f"{folder}/root-key.pem",
        )
        async with open_client(url, tls=known) as client:
            await client.put("a", "1")
            assert json.loads((await client.get("a")).text) == 1
