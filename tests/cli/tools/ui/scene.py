"""The browser and the clusters that the tests of the page share."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.cli.tools.ui.browser import BrowserProcess, Page
from tests.interop.processes import Server, clean_environment, running
from tests.interop.secure_server import SecureServer
from tests.interop.trio_of_servers import started
from trioetcd import TLSSettings, open_client


@dataclass
class Scene:
    browser: BrowserProcess
    address: str  # with the token
    urls: dict[str, list[str]]  # of clusters
    members: list[Server]  # that tests may stop
    session: str = ""  # of the browser's page
    tls: TLSSettings | None = None  # of all clusters

    def client(self, cluster: str):
        return open_client(*self.urls[cluster], tls=self.tls)


@contextmanager
def serving(home: Path, *arguments: str) -> Iterator[tuple[BrowserProcess, str]]:
    """A browser, and the address of a page that may write."""
    ui = [sys.executable, "-m", "trioetcd", "ctl", "ui", "--write", "--port=0", "--browser=false"]
    environment = clean_environment(XDG_CONFIG_HOME=str(home))
    with (
        closing(BrowserProcess(home)) as browser,
        subprocess.Popen([*ui, *arguments], env=environment, stdout=subprocess.PIPE) as server,
    ):
        try:
            yield browser, server.stdout.readline().decode().strip()
        finally:
            server.terminate()


def write_profiles(home: Path, profiles: dict[str, dict[str, object]]) -> None:
    path = home / "trioetcd" / "profiles.yaml"
    path.parent.mkdir()
    path.write_text(json.dumps(profiles))


@contextmanager
def single_member(home: Path) -> Iterator[Scene]:
    """A page that may write to one member, whose cluster is called `default`."""
    with (
        running("trioetcd", home / "member") as member,
        serving(home, f"--endpoints={member.client_url}") as (browser, address),
    ):
        yield Scene(browser, address, {"default": [member.client_url]}, [member])


@contextmanager
def secure_pair(home: Path) -> Iterator[Scene]:
    """The clusters `ours` and `go`, each of one member that requires TLS and a certificate."""
    certs = home / "certs"
    for words in (["init"], ["node", "etcd", "--hosts=127.0.0.1"]):
        command = [sys.executable, "-m", "trioetcd", "util", "certs", *words, f"--dir={certs}"]
        subprocess.run(command, check=True, capture_output=True, env=clean_environment())
    kinds = {"ours": "trioetcd", "go": "etcd-3.5.1"}
    members = {name: SecureServer(kind, home / name, certs) for name, kind in kinds.items()}
    urls = {name: [f"https://{member.address}"] for name, member in members.items()}
    files = dict(flag.split("=", 1) for flag in members["go"].certificate_flags)
    write_profiles(home, {name: {"endpoints": at, **files} for name, at in urls.items()})
    tls = TLSSettings(
        trusted_ca_file=files["cacert"],
        client_cert_file=files["cert"],
        client_key_file=files["key"],
    )
    with started(list(members.values())) as servers, serving(home, *urls) as (browser, address):
        yield Scene(browser, address, urls, list(servers), tls=tls)


async def go(page: Page, path: str) -> None:
    """As the back button does, without loading all again."""
    await page.run(f"history.pushState(null, '', {json.dumps(path)})")
    await page.run("dispatchEvent(new PopStateEvent('popstate'))")
