"""Bugs that the differential targets must find, although none of their seeds shows them.

`python -m tests.fuzz.planted BUG FOLDER` fuzzes with one of them until the first finding.
"""

import inspect
import pkgutil
import sys
import textwrap
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

from tests.fuzz import targets

MAX_SECONDS = 120  # far more than needed, because each change of the code leads to other inputs


class Bug(NamedTuple):
    target: str
    function: str
    right: str
    wrong: str

    def plant(self) -> None:
        function = pkgutil.resolve_name(f"trioetcd.{self.function}")
        source, names = textwrap.dedent(inspect.getsource(function)), dict(function.__globals__)
        assert source.count(self.right) == 1
        exec(compile(source.replace(self.right, self.wrong), "planted.py", "exec"), names)
        function.__code__ = names[function.__name__].__code__


BUGS = {
    "server-accepts-even-streams": Bug(
        "http2", "wire.grpc.server.fast_path:FastPath.read", "or not stream & 1", ""
    ),
    "client-ignores-flags-of-data": Bug(
        "http2", "wire.http2.client_fast_path:FastClientConnection._read_part", "not flags", "True"
    ),
    "any-field-is-the-key-of-a-put": Bug(
        "protobuf", "actors.mvcc.plain_put:find_put", "data[at] != 0x0A or ", ""
    ),
    "comparison-loses-its-last-fields": Bug(
        "protobuf", "actors.mvcc.txn_request:_comparison", "stop != end", "stop > end"
    ),
    "scanner-accepts-any-escape": Bug(
        "gateway", "server.api.gateway.json_text:_Scanner._escape", "kind not in _ESCAPES", "False"
    ),
    "identifiers-begin-with-any-number": Bug(
        "certificates", "wire.certificates.asn1:_oid", "min(arcs[0] // 40, 2)", "arcs[0] // 40"
    ),
}


def fuzz_with(bug: Bug, folder: Path) -> None:
    from tests.fuzz.engine import Run  # only here, because it needs atheris

    class UntilFirstFinding(Run):
        def record(self, data: bytes, error: BaseException) -> None:
            super().record(data, error)
            self.stop()

    target = targets.load(bug.target)
    bug.plant()
    # To save time, the fuzzer starts only from the shortest seeds that reach the function.
    seeds = sorted((seed for seed in target.seeds() if reaches_bug(target, seed)), key=len)[:2]
    narrowed = SimpleNamespace(MODULES=target.MODULES, check=target.check, seeds=lambda: seeds)
    UntilFirstFinding(narrowed, folder, 1, MAX_SECONDS, sys.maxsize).start()


def reaches_bug(target: targets.Target, seed: bytes) -> bool:
    """Raises if the seed shows the bug without any mutation."""
    files = set()
    sys.settrace(lambda frame, *_: files.add(frame.f_code.co_filename))
    target.check(seed)
    sys.settrace(None)
    return "planted.py" in files


if __name__ == "__main__":
    fuzz_with(BUGS[sys.argv[1]], Path(sys.argv[2]))
