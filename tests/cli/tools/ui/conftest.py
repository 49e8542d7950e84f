"""The browser's page, for the test files that define the fixture `scene`."""

import pytest

from tests.cli.tools.ui.browser import connected
from tests.cli.tools.ui.scene import Scene, compact


@pytest.fixture
async def page(scene: Scene):
    """The same for all tests; without a complaint in the end."""
    async with connected(scene.browser) as browser:
        if scene.session:
            opened = browser.page(scene.session)
        else:
            opened = await browser.open(scene.address)
            scene.session = opened.session
            await opened.until("document.querySelector('main h1')")  # before a test navigates
        yield opened
        assert opened.complaints == []


@pytest.fixture
async def ours(scene: Scene):
    """A client of trioetcd in a `secure_pair`."""
    async with scene.client("ours") as client:
        yield client


@pytest.fixture(params=["ours", "go"])
async def place(request: pytest.FixtureRequest, scene: Scene):
    """The address of each cluster of a `secure_pair`, and a client.  It was just compacted."""
    async with scene.client(request.param) as client:
        await compact(client)
        yield f"/c/{request.param}", client
