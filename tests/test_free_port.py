"""Processes that run side by side never get the same port."""

import socket
import subprocess
import sys
from contextlib import ExitStack

import pytest

from tests.architecture.source import ROOT
from tests.free_port import BLOCK_PORTS, BLOCKS, free_port

# With equal seeds, as the same test has in two parts of the sweep.
TAKES_PORTS = """
import random, sys
random.seed(0)
from tests.free_port import BLOCK_PORTS, free_port
print(*(free_port() for _ in range(BLOCK_PORTS)), flush=True)
sys.stdin.read()
"""


@pytest.mark.slow
def test_processes_get_different_ports_although_nothing_listens_on_them_yet():
    command, pipe = [sys.executable, "-S", "-c", TAKES_PORTS], subprocess.PIPE
    with ExitStack() as stack:
        processes = [
            stack.enter_context(subprocess.Popen(command, cwd=ROOT, stdin=pipe, stdout=pipe))
            for _ in range(6)
        ]
        ports = [port for process in processes for port in process.stdout.readline().split()]
    assert len(set(ports)) == len(ports) == 6 * BLOCK_PORTS


def test_a_process_can_take_more_ports_than_exist_and_never_gets_a_busy_one():
    busy = free_port()
    with socket.create_server(("127.0.0.1", busy)):
        assert busy not in {free_port() for _ in range(len(BLOCKS) * BLOCK_PORTS + 1)}
