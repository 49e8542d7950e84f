"""The browser and the clusters that the tests of the page share."""

from __future__ import annotations

import json
from dataclasses import dataclass

from tests.cli.ctl.ui.browser import BrowserProcess, Page
from tests.interop.processes import Server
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


async def go(page: Page, path: str) -> None:
    """As the back button does, without loading all again."""
    await page.run(f"history.pushState(null, '', {json.dumps(path)})")
    await page.run("dispatchEvent(new PopStateEvent('popstate'))")
