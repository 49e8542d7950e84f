"""The code that is mutated, and the tests that have to notice."""

from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# Mutants are installed after the imports, which is too late for the functions that build tables.
# The constructors call `super`, so their code cannot be replaced by code without that call.
UNMUTATED = (
    *(
        "asn1._sequence:",
        "asn1._list_of:",
        "asn1._implicit:",
        "asn1._explicit:",
        "permissions._rules:",
    ),
    *("segments.LogCorrupt.__init__:", "permissions.NotYetApplied.__init__:"),
)


@dataclass(frozen=True)
class Area:
    """Source files and their tests, as patterns that are separated by spaces."""

    name: str
    source_patterns: str
    test_patterns: str

    @property
    def sources(self) -> list[Path]:
        return _files(self.source_patterns)

    @property
    def tests(self) -> list[Path]:
        """The test files, and the helpers next to them."""
        return _files(self.test_patterns)

    @property
    def equivalents(self) -> set[str]:
        """The names of the mutants that have been judged to change no behaviour."""
        path = Path(__file__).parent / "equivalent" / f"{self.name}.txt"
        lines = path.read_text(encoding="utf-8").splitlines() if path.exists() else []
        return {line for line in lines if line and not line.startswith("#")}


def _files(patterns: str) -> list[Path]:
    files = []
    for pattern in patterns.split():
        if not (matches := sorted(ROOT.glob(f"{pattern}.py"))):
            raise FileNotFoundError(f"no file matches {pattern}.py")
        files += matches
    return files


AREAS = (
    Area("raft", "actors/raft/core/*", "tests/actors/raft/*"),
    Area(
        "log",
        "actors/wal/reader actors/wal/remainder actors/wal/segments actors/wal/log_end",
        "tests/actors/wal/*",
    ),
    Area("leases", "actors/lease/table actors/lease/queue", "tests/actors/lease/*"),
    Area(
        "watches",
        "actors/watch/hub actors/watch/catchup actors/watch/watcher",
        "tests/actors/watch/*",
    ),
    Area(
        "permissions",
        "actors/auth/access_checks actors/auth/permissions actors/auth/store "
        "trioetcd/server/api/pipeline/permissions",
        "tests/actors/auth/* tests/server/api/*/test_auth* tests/server/api/*/test_*permission*",
    ),
    Area("certificates", "wire/certificates/*", "tests/wire/certificates/*"),
    Area("startup", "trioetcd/server/startup/decision/*", "tests/server/startup/decision/*"),
    Area("peers", "trioetcd/server/healing/decision/*", "tests/server/healing/test_decision*"),
    Area("blocks", "trioetcd/client/bridge/block_state", "tests/client/contract/test_block_state"),
    Area("failures", "wire/grpc/client/failures", "tests/wire/grpc/client/test_failures"),
    Area("health", "trioetcd/client/transport/health", "tests/client/transport/test_health"),
    Area(
        "queue",
        "trioetcd/client/recipes/queue/protocol/consumer",
        "tests/client/recipes/queue/**/*",
    ),
)
