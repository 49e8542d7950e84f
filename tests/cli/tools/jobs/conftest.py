"""A terminal, and a client of its member."""

import pytest

from tests.cli.ctl.terminal import open_terminal


@pytest.fixture
async def terminal():
    async with open_terminal() as opened:
        yield opened


@pytest.fixture
async def client(terminal):
    async with terminal.client() as opened:
        yield opened
