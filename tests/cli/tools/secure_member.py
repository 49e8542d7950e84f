"""A member with mutual TLS and users, and programs on other hosts that connect to it.

The files are in the current directory: `NAME.pem` and `NAME-key.pem` for each certificate,
`trusted.pem` for the member's CAs, and `cas.pem` for those of the clients.
"""

import json
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import h11
import trio

from tests.cli.tools.doctor.advice.reader import Reader
from tests.seams import open_client, open_node
from tests.wire.certificates import forge
from trioetcd import Client, NodeSettings, TLSSettings
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.cli.ctl.member_http import get_page
from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.http1.client import open_exchange
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.net.network import parse_url
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.tls.factory import ClientTLS

URL = "https://m1:2379"
ADDRESS = parse_url(URL)


def write(file: str, data: bytes) -> None:
    Path("incoming").write_bytes(data)
    Path("incoming").replace(file)


def flags_of(name: str) -> tuple[str, ...]:
    return f"--endpoints={URL}", "--cacert=cas.pem", f"--cert={name}.pem", f"--key={name}-key.pem"


def tls_of(name: str, cas: str = "cas.pem") -> TLSSettings:
    files = {"cert_file": f"{name}.pem", "key_file": f"{name}-key.pem"} if name else {}
    return TLSSettings(trusted_ca_file=cas, **files)


class Site(Reader):
    """The administrator, whose certificate is `root`.  Two CAs of one name are trusted at first."""

    node: RunningNode

    def __init__(self) -> None:
        self.network = MemoryNetwork()
        super().__init__(self.network, *flags_of("root"))
        self.host = self.network.host("10.0.0.7:4100")
        self.old, self.new = (
            forge.authority("ca", None, forge.key_id(key)) for key in (b"o", b"n")
        )
        self.trust(self.old, self.new)
        write("cas.pem", self.old.pem + self.new.pem)
        write("crl.der", forge.revocation_list(self.old))
        self.issue("m1", self.old, forge.names("m1"))
        self.issue("root", self.new)

    def trust(self, *cas: forge.Issued) -> None:
        write("trusted.pem", b"".join(ca.pem for ca in cas))

    def issue(
        self, file: str, ca: forge.Issued | None, *more: bytes, name: Any = None, **options: Any
    ) -> forge.Issued:
        key_id = forge.issuer_key_id(b"o" if ca is self.old else b"n")
        issued = forge.make(name or file, ca, key_id, *more, **options)
        write(f"{file}-key.pem", forge.key_pem(issued.key))
        write(f"{file}.pem", issued.pem)
        return issued

    async def enable_authentication(self) -> None:
        for user in ("root", "app"):
            await self.ctl(f"user add {user}:secret")
            await self.ctl(f"user grant-role {user} root")
        await self.ctl("auth enable")

    def client(self, name: str, **options: Any) -> AbstractAsyncContextManager[Client]:
        return open_client(URL, network=self.host, tls=tls_of(name), **options)

    async def connects(self, name: str, cas: str = "cas.pem", host: str = "10.0.0.7") -> bool:
        """Whether a new connection with this certificate gets a response."""
        tls = ClientTLS(tls_of(name, cas), NullLog())
        with suppress(trio.BrokenResourceError, h11.ProtocolError):
            await get_page(self.network.host(f"{host}:4100"), ADDRESS, tls, "/health", [])
            return True
        await trio.sleep(0.01)  # for the member to read the client's alert
        return False

    async def post(self, name: str, path: str, token: str = "", /, **body: str) -> int:
        """Call the JSON API on a new connection, and return the status."""
        tls = ClientTLS(tls_of(name), NullLog())
        headers = [(b"Transfer-Encoding", b"chunked"), *[(b"Authorization", token)] * bool(token)]
        async with open_exchange(await self.host.connect(ADDRESS), ADDRESS, tls) as exchange:
            data = json.dumps(body).encode()
            return (await exchange.request("POST", f"/v3/{path}", headers, data, 1 << 20)).status

    async def listing(self) -> dict[str, Any]:
        [listing] = json.loads(await self.ctl("clients -w json"))
        return listing

    async def doctor(self, *flags: str) -> str:
        return (await self.terminal.run(*(flags or self.flags), "doctor")).out


@asynccontextmanager
async def open_site() -> AsyncIterator[Site]:
    site = Site()
    slow = {"heartbeat_interval": 5, "election_timeout": 50}  # so that waiting costs little
    tls = TLSSettings(
        cert_file="m1.pem",
        key_file="m1-key.pem",
        trusted_ca_file="trusted.pem",
        crl_file="crl.der",
        client_cert_auth=True,
    )
    async with open_node(
        NodeSettings(name="m1", bcrypt_cost=4, client_cert_auth=True, **slow),
        network=site.network,
        listen=[URL],
        tls=tls,
        password_worker=InlineExecutor(),
    ) as site.node:
        yield site
