"""The browser and the clusters that the tests of the page share."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.cli.tools.ui.browser import BrowserProcess, Page
from tests.interop.processes import Server, clean_environment, running
from trioetcd import open_client


@dataclass
class Scene:
    browser: BrowserProcess
    address: str  # with the token
    urls: dict[str, list[str]]  # of clusters
    members: list[Server]  # of "three"
    session: str = ""  # of the browser's page

    def client(self, cluster: str):
        return open_client(*self.urls[cluster])


@contextmanager
def single_member(home: Path) -> Iterator[Scene]:
    """A page that may write to one member, whose cluster is called `default`."""
    with running("trioetcd", home / "member") as member:
        url = f"http://{member.address}"
        ctl = [sys.executable, "-m", "trioetcd", "ctl", f"--endpoints={url}"]
        environment = clean_environment(XDG_CONFIG_HOME=str(home))
        browser, ui = BrowserProcess(home), [*ctl, "ui", "--write", "--port=0", "--browser=false"]
        with subprocess.Popen(ui, env=environment, stdout=subprocess.PIPE, text=True) as server:
            try:
                yield Scene(browser, server.stdout.readline().strip(), {"default": [url]}, [member])
            finally:
                browser.close()
                server.terminate()


async def go(page: Page, path: str) -> None:
    """As the back button does, without loading all again."""
    await page.run(f"history.pushState(null, '', {json.dumps(path)})")
    await page.run("dispatchEvent(new PopStateEvent('popstate'))")
