"""A member whose peer certificate is revoked gets no further write, and commits none."""

from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
import trio

from tests.free_port import free_port
from tests.interop.processes import GO, Server
from tests.polling import until
from tests.wire.ca_files import Authority
from trioetcd import open_client
from trioetcd.errors import EtcdError
from trioetcd.wire.tls.revocation_watch import CLOSED, LOOK_SECONDS

pytestmark = pytest.mark.realtime


@pytest.mark.parametrize("kind", ["trioetcd", max(GO)])
async def test_a_revoked_member_is_cut_off_and_the_others_serve(kind: str, tmp_path: Path):
    authority, crl_file = Authority(tmp_path), tmp_path / "crl"
    authority.revoke(str(crl_file))
    urls = {name: f"https://127.0.0.1:{free_port()}" for name in "abc"}
    pairs = {name: authority.issue(name) for name in urls}

    def member(kind: str, name: str, *more: str) -> Server:
        flags = [
            f"--initial-cluster={','.join(f'{one}={url}' for one, url in urls.items())}",
            f"--listen-peer-urls={urls[name]}",
            f"--peer-cert-file={pairs[name].cert_file}",
            f"--peer-key-file={pairs[name].key_file}",
            f"--peer-trusted-ca-file={authority.ca_file}",
        ]
        return Server(kind, tmp_path / name, [*flags, *more], name=name, peer_url=urls[name])

    others = [member("trioetcd", name, f"--peer-crl-file={crl_file}") for name in "ab"]
    revoked = member(kind, "c")
    with ExitStack() as stack:
        async with trio.open_nursery() as nursery:
            for one in (*others, revoked):
                stack.callback(one.kill)
                nursery.start_soon(trio.to_thread.run_sync, one.start)
        async with (
            open_client(*(one.client_url for one in others)) as client,
            open_client(revoked.client_url) as stranger,
        ):
            await stranger.put("key", "before")
            authority.revoke(f"{crl_file}.new", pairs["c"])
            await trio.Path(f"{crl_file}.new").replace(crl_file)
            await until(lambda: all(CLOSED in "".join(list(one.log)) for one in others), 60)
            await trio.sleep(2 * LOOK_SECONDS)  # each dialed connection looks at its own times
            with pytest.raises(EtcdError):
                await stranger.with_timeout(3).put("stranger", "after")

            async def is_written() -> bool:
                with trio.move_on_after(10), suppress(EtcdError):  # the revoked one may have led
                    await client.put("key", "after")
                    return True
                return False

            await until(is_written, 60)
            await trio.sleep(1)
            assert await client.get("stranger") is None
            assert await stranger.text("key", serializable=True) == "before"
