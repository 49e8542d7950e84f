"""Lookups with the system's resolver, while its DNS server does not respond."""

import os
import subprocess
import sys

import pytest

from tests.polling import assert_in_time
from tests.prerequisites import missing, require_program

pytestmark = [pytest.mark.slow, pytest.mark.realtime]

LOOKUP_SECONDS = 2
OWN_NETWORK = ["unshare", "--net", "--mount", *(["--map-root-user"] if os.getuid() else [])]
SETUP = 'ip link set lo up && mount --bind "$0" /etc/resolv.conf && exec "$@"'
# Prints how long a certificate's check takes, and the longest pause of another task meanwhile.
PROGRAM = """
import socket, trio
from trioetcd.wire.tls.factory import _is_in_dns

async def main():
    times = [trio.current_time()]

    async def tick():
        while True:
            await trio.sleep(0.01)
            times.append(trio.current_time())

    async with trio.open_nursery() as nursery:
        nursery.start_soon(tick)
        await _is_in_dns("192.0.2.1", ["member.test"])
        times.append(trio.current_time())
        nursery.cancel_scope.cancel()
    print(times[-1] - times[0], max(b - a for a, b in zip(times, times[1:])))

with socket.socket(type=socket.SOCK_DGRAM) as silent:
    silent.bind(("127.0.0.1", 53))
    trio.run(main)
"""


def test_forward_and_reverse_lookups_do_not_block_the_event_loop(tmp_path):
    """A thread is not enough: the function that it calls must also release the GIL."""
    require_program("unshare")
    require_program("ip")
    if subprocess.run([*OWN_NETWORK, "true"], capture_output=True, check=False).returncode:
        missing("network namespaces")
    configuration = tmp_path / "resolv.conf"
    configuration.write_text(
        f"nameserver 127.0.0.1\nsearch .\noptions timeout:{LOOKUP_SECONDS} attempts:1\n"
    )
    command = [*OWN_NETWORK, "sh", "-c", SETUP, configuration, sys.executable, "-c", PROGRAM]
    took, longest_pause = map(float, subprocess.check_output(command).split())
    assert took > 0.9 * LOOKUP_SECONDS
    assert_in_time(longest_pause < 0.75 * LOOKUP_SECONDS, f"a pause of {longest_pause} s")
