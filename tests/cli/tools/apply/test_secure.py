"""`ctl apply` at trioetcd and Go's etcd, with TLS, authentication and real workers."""

from functools import partial

import pytest
import trio

from tests.cli.ctl.terminal import Terminal, say
from tests.cli.tools.jobs.samples import make_dead, run_job
from tests.interop.commands import make_certificates
from tests.interop.processes import FAST_ELECTION, KINDS
from tests.interop.secure_server import SecureServer
from trioetcd import TLSSettings, open_client
from trioetcd.errors import AuthFailed, PermissionDenied

# The certificate has the name etcd.
FILE = b"""
prefix: shop/config/
keys: {limit: 5}
roles:
  worker:
    - {queue: mails, namespace: shop/}
    - {schedule: cron/report, namespace: shop/}
  reader: [{prefix: shop/config/, access: read}]
users:
  etcd: [worker, reader]
  root: [reader]
"""


@pytest.mark.slow
@pytest.mark.realtime
@pytest.mark.parametrize("kind", KINDS)
async def test_workers_get_what_they_need_although_each_step_ends_the_token(kind, tmp_path):
    make_certificates(certificates := tmp_path / "certificates")
    jwt = f"jwt,priv-key={certificates}/etcd-key.pem,sign-method=ES256"
    flags = [*FAST_ELECTION, "--bcrypt-cost=4", f"--auth-token={jwt}"]
    server = SecureServer(kind, tmp_path, certificates, flags)
    await trio.to_thread.run_sync(server.start)
    try:
        await use(server)
    finally:
        server.kill()


async def use(server: SecureServer) -> None:
    url, folder, terminal = f"https://{server.address}", server.certificates, Terminal(None)
    access = [f"--endpoints={url}", *(f"--{flag}" for flag in server.certificate_flags)]
    access.append("--command-timeout=60s")
    root = partial(say, terminal, *access, "--user=root:secret")
    for line in ("user add root:secret", "auth enable"):
        await say(terminal, *access, *line.split())
    assert (await root("apply", "-", "--prune", "--yes", stdin=FILE)).endswith(
        "created, 1 updated\n"
    )
    unchanged = '! the user "root" keeps the role root\nnothing differs\n'
    assert await root("apply", "-", stdin=FILE) == unchanged

    tls = TLSSettings(
        trusted_ca_file=f"{folder}/ca.pem",
        client_cert_file=f"{folder}/etcd.pem",
        client_key_file=f"{folder}/etcd-key.pem",
    )
    async with open_client(url, tls=tls) as client:
        shop = client.namespace("shop/")
        queue = shop.queue("mails", max_attempts=1)
        await make_dead(queue, "letter", id="one")
        await shop.priority_queue("mails").put("urgent", 1)
        async with shop.priority_queue("mails").take() as job:
            assert job.value == b"urgent"
        await run_job(shop, "cron/report")
        assert "cron/report" in await root("schedule", "list", "--namespace=shop/")
        everything = b"prefix: shop/\nkeys: {config/limit: 5}"
        assert "nothing differs" in await root("apply", "-", "--prune", stdin=everything)

        done = await terminal.run(*access, "apply", "-", "--yes", stdin=FILE)
        assert (done.status, "needs the role root" in done.err) == (1, True)
        await root("apply", "-", "--yes", stdin=b"users: {etcd: [reader]}")
        with pytest.raises(PermissionDenied):
            await queue.put("refused")
        narrowed = FILE.replace(b"{prefix: shop/config/,", b"{key: shop/config/limit,")
        await root("apply", "-", "--yes", stdin=narrowed.replace(b"limit: 5", b"limit: 6"))
        assert (await shop.get("config/limit")).value == b"6"
        with pytest.raises(PermissionDenied):
            await shop.get("config/other")

    await root("user", "passwd", "etcd", stdin=b"known\nknown\n")
    async with open_client(url, tls=tls, user="etcd", password="known") as client:
        await client.log_in()
    async with open_client(url, tls=tls, user="etcd", password="wrong") as client:
        with pytest.raises(AuthFailed):
            await client.log_in()

    with_quota = b"prefix: new/\nkeys: {a: 1}\nquotas: {new/: {keys: 1}}"
    done = await terminal.run(*access, "--user=root:secret", "apply", "-", "-y", stdin=with_quota)
    is_ours = server.kind == "trioetcd"
    assert ("quotas need trioetcd" in done.err, bool(await root("get", "new/a"))) == (
        not is_ours,
        is_ours,
    )
