"""Large values come and go without the system's help."""

from __future__ import annotations

import platform
import subprocess
import sys

import pytest

# Prints how many pages the system had to provide.
COPY_VALUES = """
import resource
from trioetcd.server.node.memory import keep_freed_memory

def pages():
    return resource.getrusage(resource.RUSAGE_SELF).ru_minflt

value = bytes(64 << 10)
keep_freed_memory()
before = pages()
for _ in range(100):
    copies = [value + b"x" for _ in range(20)]
    del copies
print(pages() - before)
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="other C libraries decide otherwise")
@pytest.mark.skipif(sys.implementation.name != "cpython", reason="PyPy has a heap of its own")
def test_copies_of_values_use_the_memory_of_earlier_ones():
    ended = subprocess.run([sys.executable, "-c", COPY_VALUES], capture_output=True, check=True)
    assert int(ended.stdout) < 2 * 20 * 17  # those of the first copies, and some others
