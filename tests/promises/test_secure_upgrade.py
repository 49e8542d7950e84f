"""Members of the last release and of this one accept each other's certificates and JWT tokens.

The two releases run with different versions of the libraries for TLS and for JWT.
"""

import json
import secrets
import signal
import ssl
from base64 import b64encode
from functools import partial
from pathlib import Path
from urllib.request import Request, urlopen

import pytest
import trio

from tests.free_port import free_port
from tests.polling import until
from tests.promises.members import PATIENCE, client_of
from tests.system.cluster import Member, cluster_of
from tests.wire.ca_files import Authority

pytestmark = pytest.mark.realtime


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path)


@pytest.fixture(params=["ES256", "HS256"])
def flags(request, authority: Authority, tmp_path: Path) -> list[str]:
    """The flags for TLS at both ports, and for tokens with a private key or a shared secret."""
    own, signing_key = authority.issue("member"), authority.issue("tokens").key_file
    if request.param == "HS256":
        signing_key = tmp_path / "secret"
        signing_key.write_text(secrets.token_hex(32))
    files = f"cert-file={own.cert_file}", f"key-file={own.key_file}"
    return [
        *(f"--{port}{file}" for port in ("", "peer-") for file in files),
        *(f"--peer-trusted-ca-file={authority.ca_file}", "--peer-client-cert-auth"),
        f"--auth-token=jwt,priv-key={signing_key},sign-method={request.param},ttl=1h",
        "--bcrypt-cost=4",
    ]


async def post(context: ssl.SSLContext, url: str, token: str = "", **fields: str) -> dict:
    """Call the JSON gateway, where the caller chooses the token.  A client would log in again."""
    request = Request(url, json.dumps(fields).encode(), {"Authorization": token} if token else {})
    call = partial(urlopen, request, timeout=PATIENCE, context=context)
    with await trio.to_thread.run_sync(call) as response:
        return json.load(response)


async def are_healthy(members: list[Member]) -> bool:
    """Unlike a member's status, its health needs no login."""
    try:
        for member in members:
            call = partial(urlopen, f"http://{member.address}/health", timeout=PATIENCE)
            (await trio.to_thread.run_sync(call)).close()
    except OSError:
        return False
    return True


@pytest.mark.core(1)
async def test_tls_and_tokens_work_throughout_an_upgrade_and_the_way_back(
    last_release: str, authority: Authority, flags: list[str], tmp_path: Path, monkeypatch
):
    peer_url = property(lambda member: f"https://127.0.0.1:{member.proxy_port}")
    monkeypatch.setattr(Member, "peer_url", peer_url)
    # The default context also requires key identifiers, which the tests' certificates lack.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(authority.ca_file)
    call = partial(post, context)
    tokens, key = [], b64encode(b"key").decode()

    async def use_all_tokens_everywhere() -> None:
        for url in urls.values():
            login = await call(f"{url}/v3/auth/authenticate", name="root", password="secret")
            tokens.append(login["token"])
        for url in urls.values():
            for token in tokens:
                await call(f"{url}/v3/kv/put", token, key=key)

    async with cluster_of(last_release, tmp_path, 0, flags) as cluster:
        members = [await cluster.add(f"m{number}") for number in range(3)]
        urls = {member: f"https://127.0.0.1:{free_port()}" for member in members}
        for member in members:
            member.flags = [
                f"--listen-client-urls=http://{member.address},{urls[member]}",
                f"--listen-peer-urls=https://127.0.0.1:{member.peer_port}",
            ]
            member.start()
        async with client_of(await cluster.leader()) as client:
            await client.auth.add_user("root", "secret")
            await client.auth.grant_role("root", "root")
            await client.auth.enable()
        for kind in ("trioetcd", last_release):
            for member in members:
                await member.end(signal.SIGTERM)
                cluster.kind = kind
                member.start()
                await until(partial(are_healthy, members), PATIENCE, "all members are healthy")
                await use_all_tokens_everywhere()
        assert not any("Traceback" in member.log for member in members)
