"""The manual's steps change an application's password while the application keeps working."""

import sys
from pathlib import Path

import pytest
import trio

from tests.architecture.source import ROOT
from tests.docs.blocks import chapters
from tests.interop.commands import make_certificates
from tests.interop.processes import FAST_ELECTION, clean_environment
from tests.interop.secure_server import SecureServer
from trioetcd import TLSSettings, open_client
from trioetcd.errors import EtcdError, PermissionDenied

PAGE = ROOT / "docs/reference/authentication.md"


@pytest.mark.realtime
async def test_no_call_of_the_application_fails(tmp_path):
    make_certificates(tmp_path)
    server = SecureServer("trioetcd", tmp_path, tmp_path, [*FAST_ELECTION, "--bcrypt-cost=4"])
    await trio.to_thread.run_sync(server.start)
    try:
        await change_password(f"https://{server.address}", tmp_path)
    finally:
        server.kill()


async def change_password(url: str, folder: Path) -> None:
    add, revoke, delete = (one.code for part in chapters(PAGE) for one in part if "app" in one.code)
    ca, cert, key = (str(folder / name) for name in ("ca.pem", "etcd.pem", "etcd-key.pem"))
    tls = TLSSettings(trusted_ca_file=ca, client_cert_file=cert, client_key_file=key)
    environment = clean_environment(
        ETCDCTL_ENDPOINTS=url, ETCDCTL_CACERT=ca, ETCDCTL_CERT=cert, ETCDCTL_KEY=key
    )
    environment["ETCDCTL_COMMAND_TIMEOUT"] = "60s"
    environment["PATH"] = f"{Path(sys.executable).parent}:{environment['PATH']}"

    async def paste(commands: str, application) -> None:
        async def work() -> None:
            while True:
                await application.put("billing/invoice", "42")
                await trio.sleep(0.05)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(work)
            await trio.run_process(["bash", "-ec", commands], cwd=folder, env=environment)
            nursery.cancel_scope.cancel()
        await application.put("billing/invoice", "42")

    async with open_client(url, tls=tls) as administrator:  # its certificate has the name etcd
        auth = administrator.auth
        await auth.add_role("billing")
        await auth.grant("billing", prefix="billing/", access="readwrite")
        for user, role in (("root", "root"), ("etcd", "root"), ("app", "billing")):
            await auth.add_user(user, "secret")
            await auth.grant_role(user, role)
        await auth.enable()
        async with open_client(url, tls=tls, user="app", password="secret") as old:
            await paste(add, old)
            password = (folder / "app2-password").read_text().strip()
            async with open_client(url, tls=tls, user="app2", password=password) as new:
                await paste(revoke, new)
                with pytest.raises(PermissionDenied):
                    await old.get("billing/invoice")
                await auth.grant_role("app", "billing")
                assert await old.text("billing/invoice") == "42"
                await paste(delete, new)
                with pytest.raises(EtcdError):
                    await old.get("billing/invoice")
