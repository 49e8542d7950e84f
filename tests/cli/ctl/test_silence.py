"""Why nobody has answered is said behind etcd's words, to people and scripts alike."""

from pathlib import Path

import pytest

from tests.cli.ctl.terminal import Terminal
from tests.free_port import free_port
from tests.interop.processes import running
from tests.wire.ca_files import Authority
from trioetcd import open_node
from trioetcd.cli.ctl.session import PEER_PORT
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.tls.factory import TLSSettings

TIMED_OUT = "Error: context deadline exceeded"
LIMIT = "--command-timeout=300ms"


@pytest.fixture
async def members(tmp_path: Path):
    """A member that wants certificates, and one that speaks plain HTTP; flags for the first."""
    authority = Authority(tmp_path)
    pair = authority.issue("server")
    tls = TLSSettings(
        cert_file=pair.cert_file,
        key_file=pair.key_file,
        trusted_ca_file=authority.ca_file,
        client_cert_auth=True,
    )
    stranger = Authority(tmp_path, "stranger")
    async with (
        open_node(listen=["https://127.0.0.1:0"], tls=tls) as secure,
        open_node(listen=["http://127.0.0.1:0"]) as plain,
    ):
        yield {
            "SECURE": secure.client_urls[0].removeprefix("https://"),
            "PLAIN": plain.client_urls[0].removeprefix("http://"),
            "NOBODY": f"127.0.0.1:{free_port()}",
            "STRANGER": stranger.ca_file,
            "CA": authority.ca_file,
            "PAIR": f"--cert={pair.cert_file} --key={pair.key_file}",
        }


def filled(text: str, words: dict[str, str]) -> str:
    for name, word in words.items():
        text = text.replace(name, word)
    return text


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("--endpoints NOBODY get a", "NOBODY: connection refused"),
        ("--endpoints http://SECURE get a", "http://SECURE: the response is not HTTP; if the"),
        (
            "--endpoints https://PLAIN get a",
            "https://PLAIN: EOF; if the endpoint does not use TLS, try http://",
        ),
        ("--endpoints SECURE --cacert=STRANGER PAIR put a 1", "signed by unknown authority"),
        ("--endpoints SECURE --cacert=CA get a", "certificate required; no --cert was given"),
        ("--endpoints NOBODY lease grant 5", "NOBODY: connection refused"),
        ("--endpoints http://nosuch.invalid:1 member list", "lookup nosuch.invalid: no such host"),
    ],
)
async def test_the_reason_follows_etcds_words(members, line: str, reason: str):
    done = await Terminal(None).run(LIMIT, *filled(line, members).split())
    first, second = done.err.splitlines()
    assert (done.status, done.out) == (1, "")
    assert first.startswith("Error: ")
    assert "context deadline exceeded" in first
    assert filled(reason, members) in second


@pytest.mark.slow
@pytest.mark.parametrize(
    ("url", "hint"), [("https://PLAIN", "try http://"), ("http://SECURE", "try https://")]
)
async def test_doctor_suggests_the_other_scheme(members, url: str, hint: str):
    done = await Terminal(None).run(LIMIT, "--endpoints", filled(url, members), "doctor")
    assert hint in done.out


@pytest.mark.slow
async def test_each_silent_endpoint_has_its_own(members):
    urls = filled("NOBODY,PLAIN,http://SECURE", members)
    nobody, _, secure = urls.split(",")
    for command in ("health", "status", "hashkv"):
        done = await Terminal(None).run(LIMIT, "--endpoints", urls, "endpoint", command)
        reasons = [
            line
            for line in done.err.splitlines()
            if line.startswith((f"{nobody}: ", f"{secure}: "))
        ]
        assert len(reasons) == 2, done.err
        assert f"{nobody}: connection refused" in reasons


@pytest.mark.slow
async def test_a_member_that_answers_is_not_explained(members):
    """It may be without a leader, or the limit too short."""
    done = await Terminal(None).run(
        "--endpoints", members["PLAIN"], "--command-timeout=1ns", "get", "a"
    )
    assert done.err == f"{TIMED_OUT}\n"


@pytest.mark.realtime
async def test_a_peer_port_is_named_as_the_mistake(tmp_path):
    with running("trioetcd", tmp_path) as server:
        for line in ("get a", "put a 1", "watch a", "endpoint health", "member list", "doctor"):
            done = await Terminal(None).run("--endpoints", server.peer_url, *line.split())
            assert done.status != 0
            assert PEER_PORT in done.out + done.err, line
            assert "start it again" not in done.out


async def test_the_usual_peer_port_is_named_if_it_does_not_respond(autojump_clock):
    done = await Terminal(MemoryNetwork()).run("--endpoints=127.0.0.1:2380", "get", "a")
    assert done.err.endswith(f"connection refused; {PEER_PORT}\n")
