"""Bugs that the differential targets must find, although none of their seeds shows them.

`python -m tests.fuzz.planted BUG FOLDER` fuzzes with one of them until the first finding.
"""

from __future__ import annotations

import inspect
import pkgutil
import sys
import textwrap
from pathlib import Path
from typing import NamedTuple

from tests.fuzz import engine, targets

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
        "protobuf", "actors.mvcc.put_runs:find_put", "data[at] != 0x0A or ", ""
    ),
    "comparison-loses-its-last-fields": Bug(
        "protobuf", "actors.mvcc.txn_request:_comparison", "stop != end", "stop > end"
    ),
    "scanner-accepts-any-escape": Bug(
        "gateway", "server.api.gateway.json_text:_Scanner._escape", "kind not in _ESCAPES", "False"
    ),
    "year-of-a-certificate-in-wrong-century": Bug(
        "certificates", "wire.certificates.asn1:time", "year >= 50", "year >= 30"
    ),
}


class UntilFirstFinding(engine.Run):
    def record(self, data: bytes, error: BaseException) -> None:
        super().record(data, error)
        self.stop()


if __name__ == "__main__":
    bug, folder = BUGS[sys.argv[1]], Path(sys.argv[2])
    target = targets.load(bug.target)
    bug.plant()
    for seed in target.seeds():
        target.check(seed)
    UntilFirstFinding(target, folder, 1, MAX_SECONDS, sys.maxsize).start()
