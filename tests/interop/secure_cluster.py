"""Three members with users, client certificates, and a delay between the members.

The certificate's name is not a user, so clients need the password.  Each member also listens
without TLS, where the harness looks at it.
"""

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from itertools import permutations
from pathlib import Path

from tests.free_port import free_port
from tests.system.cluster import Cluster, Member, cluster_of
from tests.system.proxy import Rule
from tests.wire.ca_files import Authority
from trioetcd import Client, TLSSettings, open_client

USER, PASSWORD = "root", "secret"
DELAY_SECONDS = 0.003


@dataclass
class SecureCluster:
    cluster: Cluster
    urls: dict[str, str]  # by the member's name
    tls: TLSSettings

    def client(self, *members: Member, **options) -> AbstractAsyncContextManager[Client]:
        """A client of these members, or of all."""
        urls = [self.urls[one.name] for one in members] or self.urls.values()
        options = {"user": USER, "password": PASSWORD, "tls": self.tls, **options}
        return open_client(*urls, **options)

    @property
    def plain_url(self) -> str:
        """The first member's URL without TLS, with the user and the password in it."""
        return f"http://{USER}:{PASSWORD}@127.0.0.1:{self.cluster.running[0].client_port}"


@asynccontextmanager
async def secure_cluster(kind: str, home: Path, *flags: str) -> AsyncIterator[SecureCluster]:
    authority = Authority(home)
    own, apps = authority.issue("server"), authority.issue("apps", common_name="apps")
    shared = [
        *(f"--cert-file={own.cert_file}", f"--key-file={own.key_file}", "--client-cert-auth"),
        *(f"--trusted-ca-file={authority.ca_file}", "--bcrypt-cost=4", *flags),
    ]
    tls = TLSSettings(
        trusted_ca_file=authority.ca_file, cert_file=apps.cert_file, key_file=apps.key_file
    )
    async with cluster_of(kind, home, 0, shared) as cluster:
        members = [await cluster.add(f"m{number}") for number in range(3)]
        urls = {one.name: f"https://127.0.0.1:{free_port()}" for one in members}
        for member in members:
            member.flags = [f"--listen-client-urls=http://{member.address},{urls[member.name]}"]
            member.start()
        cluster.network.set(permutations(cluster.members, 2), Rule(delay=DELAY_SECONDS))
        leader = await cluster.leader()
        async with open_client(f"http://{leader.address}") as nobody:
            await nobody.auth.add_user(USER, PASSWORD)
            await nobody.auth.grant_role(USER, "root")
            await nobody.auth.enable()
        yield SecureCluster(cluster, urls, tls)
