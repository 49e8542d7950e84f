"""`user passwd` reports success only if the user can log in with the new password."""

from io import BytesIO

import pytest

from tests.cli.ctl.terminal import Terminal, open_terminal, say
from tests.cli.ctl.users import ROOT, enable_users
from tests.client.conftest import SERVERS, open_server
from trioetcd import open_client
from trioetcd.cli.console import Console
from trioetcd.cli.ctl.main import run_ctl

TWICE = b"other\nother\n"
REFUSAL = "device cannot log in with this password: a user that was added with --no-password"


@pytest.mark.slow
@pytest.mark.parametrize("kind", SERVERS)
async def test_only_a_user_without_a_password_is_reported(kind, tmp_path):
    async with open_server(kind, tmp_path) as url:
        async with open_client(url) as client:
            await client.auth.add_user("device")
            await enable_users(client, {"web": []})
        terminal, words = Terminal(None), (ROOT, "--endpoints", url, "user", "passwd")
        done = await terminal.run(*words, "device", stdin=TWICE)
        assert (done.status, REFUSAL in done.err, "updated" in done.out) == (1, True, False)
        for user in ("web", "root"):  # the second change ends the command's own token
            done = await terminal.run(*words, user, stdin=TWICE)
            assert (done.status, done.err) == (0, "")
            assert done.out.endswith("Password updated\n")


@pytest.mark.quick(2)
async def test_trioetcd_reports_it_before_authentication_is_enabled_and_etcdctl_only_warns():
    async with open_terminal() as terminal:
        await say(terminal, "user", "add", "device", "--no-password")
        words = ("user", "passwd", "device")
        done = await terminal.run(*words, stdin=TWICE)
        assert (done.status, REFUSAL in done.err) == (1, True)
        console = Console(BytesIO(TWICE), BytesIO(), errors := BytesIO(), {})
        assert await run_ctl(words, console, terminal.network, "etcdctl") == 0
        assert errors.getvalue().decode().startswith(f"Warning: {REFUSAL}")
