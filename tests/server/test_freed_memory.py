"""Large values come and go without the system's help."""

import platform
import subprocess
import sys

import pytest

# Prints how many pages the system had to provide.
COPY_VALUES = """
import resource
from trioetcd.server.memory import keep_freed_memory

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


@pytest.mark.slow
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="other C libraries decide otherwise")
def test_copies_of_values_use_the_memory_of_earlier_ones():
    ended = subprocess.run([sys.executable, "-c", COPY_VALUES], capture_output=True, check=True)
    assert int(ended.stdout) < 2 * 20 * 17  # those of the first copies, and some others


# Prints the resident pages before and after the responses have gone.
DROP_RESPONSES = """
import sys, trio, trio.testing
from trioetcd.server.memory import keep_freed_memory, return_freed_memory
from trioetcd.wire.back_pressure.backlog import Backlog, Backlogs

def pages():
    with open("/proc/self/statm") as numbers:
        return numbers.read().split()[1]

async def main():
    total, backlog = Backlogs(), Backlog()
    responses = [b"x" * size for size in [1 << 20] * 200]
    counted, seconds = map(int, sys.argv[1:])
    total.update(backlog, counted)
    with trio.move_on_after(seconds):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(return_freed_memory, total)
            await trio.sleep(5)
            print(pages())
            del responses[:-1]  # the last one keeps the end of the heap
            total.update(backlog, 0)
    print(pages())

keep_freed_memory()
trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))
"""


@pytest.mark.slow
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="other C libraries decide otherwise")
@pytest.mark.parametrize(("counted", "seconds"), [(200 << 20, 9), (0, 11)])
def test_freed_memory_returns_to_the_system_and_that_of_responses_sooner(counted, seconds):
    command = [sys.executable, "-c", DROP_RESPONSES, str(counted), str(seconds)]
    ended = subprocess.run(command, capture_output=True, check=True)
    before, after = map(int, ended.stdout.split())
    assert after < before / 2
