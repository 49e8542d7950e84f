"""A limit of address space (`ulimit -v`, LimitAS=) loses no data and crashes no member."""

import subprocess
import sys
from pathlib import Path

import pytest

BEGINNING = """
import resource, sys
from pathlib import Path
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.lmdb_engine import LMDBEngine

MIB = 1 << 20

def leave(free):
    '''Have so many bytes of address space left.'''
    used = int(open("/proc/self/statm").read().split()[0]) * resource.getpagesize()
    resource.setrlimit(resource.RLIMIT_AS, (used + free, -1))

def put(engine, key, value):
    engine.begin()
    engine.write("lease", [(key, value)])
    engine.commit()
    engine.renew()

directory = Path(sys.argv[1])
"""

DEFRAGMENT = """
engine = LMDBEngine(directory, fsync=False)
for number in range(100):
    put(engine, b"%d" % number, bytes(MIB // 4))
leave(int(sys.argv[2]) * MIB)
for _ in range(2):
    try:
        engine.defragment()
        engine.swap()
        print("done")
    except OSError as error:
        print(error)
    put(engine, b"after", b"1")
    assert engine.get("lease", b"99") == bytes(MIB // 4)
engine.close()
resource.setrlimit(resource.RLIMIT_AS, (-1, -1))
print(sorted(path.name for path in directory.iterdir()))
assert LMDBEngine(directory).get("lease", b"after") == b"1"
"""

START = """
leave(int(sys.argv[2]) * MIB)
engine = LMDBEngine(directory, fsync=False)
received = engine.receive(0)
for number in range(100):
    for each in (engine, received):
        put(each, b"%d" % number, bytes(MIB // 4))
engine.keep(received, 7)
kept = engine.open_kept(7)
assert kept.get("lease", b"99") == bytes(MIB // 4)
kept.close()
assert engine.adopt(7)
put(engine, b"after", b"1")
engine.close()
assert LMDBEngine(directory).get("lease", b"after") == b"1"
print("done")
"""

GROW = """
from trioetcd.actors.backend.engine import MapFull
engine = LMDBEngine(directory, fsync=False, map_bytes=32 * MIB)
leave(int(sys.argv[2]) * MIB)
number = 0
while number < 400:
    try:
        put(engine, b"%d" % number, bytes(MIB // 4))
        number += 1
    except MapFull:
        engine.abort()
        try:
            engine.grow()
        except OSError as error:
            print(error)
            break
assert engine.get("lease", b"1") == bytes(MIB // 4)
print("done" if number == 400 else "read")
"""


def run(program: str, directory: Path, free_mib: int) -> list[str]:
    command = [sys.executable, "-c", BEGINNING + program, str(directory), str(free_mib)]
    said = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert said.returncode == 0, said.stderr
    return said.stdout.splitlines()


@pytest.mark.slow
def test_a_defragmentation_uses_a_smaller_map_if_address_space_is_short(tmp_path: Path):
    assert run(DEFRAGMENT, tmp_path, 300) == ["done", "done", "['db.lmdb', 'db.lmdb-lock']"]


@pytest.mark.slow
def test_a_defragmentation_without_address_space_is_refused_without_effect(tmp_path: Path):
    refusal, again, files = run(DEFRAGMENT, tmp_path, 30)
    assert "cannot copy" in refusal
    assert (
        "no address space left to memory-map the database: raise the limit (ulimit -v, LimitAS=)"
        in refusal
    )
    assert again == refusal
    assert files == "['db.lmdb', 'db.lmdb-lock']"


@pytest.mark.slow
@pytest.mark.parametrize("free_mib", [600, 20_000])
def test_a_member_starts_and_receives_a_snapshot_with_little_address_space(
    tmp_path: Path, free_mib: int
):
    assert run(START, tmp_path, free_mib) == ["done"]


@pytest.mark.slow
def test_a_map_grows_by_the_address_space_that_is_left(tmp_path: Path):
    assert run(GROW, tmp_path, 200) == ["done"]


@pytest.mark.slow
def test_a_map_that_cannot_grow_is_kept(tmp_path: Path):
    refusal, end = run(GROW, tmp_path, 12)
    assert "the database cannot grow: no address space" in refusal
    assert end == "read"
