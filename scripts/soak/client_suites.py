"""The functional suites of etcd's clients, against Go's etcd 3.5.1 and against trioetcd.

    python scripts/soak/client_suites.py  # all, and etcdctl check perf
    python scripts/soak/client_suites.py aetcd etcd3  # some
    python scripts/soak/client_suites.py --keep /tmp/suites  # keep the downloads

Fetches each suite with pip or git into a temporary directory; nothing of theirs is kept here.
Port 2379 has to be free; npm-etcd3 needs node and npm.  Prints how many tests passed on each
server, and every test that passes on etcd alone; exits with 1 if there is one, or if a suite could
not be fetched or run, which is said, and the others continue.
"""

import argparse
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import xml.etree.ElementTree as ElementTree
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT))

from tests.interop.etcd_programs import EtcdFailed, program  # noqa: E402
from tests.interop.processes import running  # noqa: E402

REFERENCE, OURS = "etcd-3.5.1", "trioetcd"
URL = "http://127.0.0.1:2379"  # some suites insist on it
SUITE_SECONDS = 900.0
TEST_SECONDS = 60  # one of tooz's takes 31 s on every server
LINES_SHOWN = 15  # of what a failed command printed
NPM_SOURCE = "https://github.com/microsoft/etcd3"
NPM_VERSION = "v1.1.2"

FETCHED = ".fetched"  # in a suite's directory once all of it is there

type Results = dict[str, str]  # of each test: passed, failed or skipped


class Suite(NamedTuple):
    name: str
    prepare: Callable[[Path], None]
    run: Callable[[Path, str], Results]
    flags: Callable[[Path], Sequence[str]] = lambda _: ()


class NoResult(Exception):
    """A suite that cannot be fetched, or that ended without saying how."""


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("suites", nargs="*", metavar="suite", help=", ".join(SUITES))
    parser.add_argument("--keep", type=Path, help="directory for what is fetched")
    parser.add_argument("--fetch-only", action="store_true", help="into --keep; run nothing")
    parser.add_argument("--etcd3-source", default=NPM_SOURCE, help="repository of npm's etcd3")
    options = parser.parse_args()
    for name in set(options.suites) - set(SUITES):
        parser.error(f"no suite is called {name}; there are {', '.join(SUITES)}")
    os.environ["ETCD3_SOURCE"] = options.etcd3_source
    all_well = True
    with tempfile.TemporaryDirectory() as temporary:
        for name in options.suites or SUITES:
            directory = ((options.keep or Path(temporary)) / name).resolve()
            try:
                fetch(SUITES[name], directory)
                if not options.fetch_only and compare(SUITES[name], directory):
                    all_well = False
            except (NoResult, EtcdFailed) as error:
                print(f"{name:>12}  NO RESULT: {error}", flush=True)
                all_well = False
    return 0 if all_well else 1


def fetch(suite: Suite, directory: Path) -> None:
    """Unless it is there; what was fetched in part is fetched anew."""
    if (directory / FETCHED).exists():
        return
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    print(f"{suite.name:>12}  is being fetched", flush=True)
    suite.prepare(directory)
    (directory / FETCHED).touch()


def compare(suite: Suite, directory: Path) -> list[str]:
    """Run it against both; returns what fails on ours and should not."""
    found = {kind: run_against(kind, suite, directory) for kind in (REFERENCE, OURS)}
    for kind, results in found.items():
        counts = [list(results.values()).count(one) for one in ("passed", "failed", "skipped")]
        print(f"{suite.name:>12}  {kind:<11} passed {counts[0]}, failed {counts[1]},", end="")
        print(f" skipped {counts[2]}", flush=True)
    theirs_only = sorted(
        test
        for test, result in found[REFERENCE].items()
        if result == "passed" and found[OURS].get(test) != "passed"
    )
    for test in theirs_only:
        print(f"{'':>12}  FAILS: {test}", flush=True)
    return theirs_only


def run_against(kind: str, suite: Suite, directory: Path) -> Results:
    listen = [] if suite.flags(directory) else [f"--listen-client-urls={URL}"]
    advertise = [] if suite.flags(directory) else [f"--advertise-client-urls={URL}"]
    with tempfile.TemporaryDirectory() as home:
        flags = [*listen, *advertise, *suite.flags(directory)]
        with running(kind, Path(home), flags):
            return suite.run(directory, kind)


# -- Programs that fetch and test


def run(command: Sequence[object], directory: Path) -> None:
    """Fetch or build something.  Raises NoResult, with the end of what it printed."""
    environment = {**os.environ, "GIT_TERMINAL_PROMPT": "0"}
    log = directory / "last.log"
    if execute(command, directory, log, environment):
        said = "\n".join(log.read_text(errors="replace").splitlines()[-LINES_SHOWN:])
        raise NoResult(f"{shown(command)} failed:\n{said}")


def execute(
    command: Sequence[object], directory: Path, log: Path, environment: dict[str, str]
) -> int:
    """The exit status.  Raises NoResult if it is missing, or takes more than SUITE_SECONDS."""
    with log.open("w") as output:
        try:
            process = subprocess.Popen(
                list(map(str, command)),
                cwd=directory,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                start_new_session=True,  # so that all of it can be ended
            )
        except FileNotFoundError:
            raise NoResult(f"{command[0]} is not installed") from None
        try:
            return process.wait(SUITE_SECONDS)
        except subprocess.TimeoutExpired:
            raise NoResult(f"{shown(command)} took more than {SUITE_SECONDS:g} s") from None
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()


def shown(command: Sequence[object]) -> str:
    return " ".join(Path(str(word)).name for word in command[:4])


# -- Suites in Python


def python_of(directory: Path) -> Path:
    return directory / "venv" / "bin" / "python"


def fetch_with_pip(requirement: str, *needs: str) -> Callable[[Path], None]:
    """The source distribution, with its tests, installed with what they need."""

    package = requirement.partition("==")[0]

    def prepare(directory: Path) -> None:
        run([sys.executable, "-m", "venv", directory / "venv"], directory)
        python = python_of(directory)
        source_only = ("--no-deps", f"--no-binary={package}")
        run([python, "-m", "pip", "download", "-q", *source_only, requirement], directory)
        [archive] = directory.glob("*.tar.gz")
        run(["tar", "xzf", archive], directory)
        needs_all = (archive, "pytest", "pytest-timeout", *needs)
        run([python, "-m", "pip", "install", "-q", *needs_all], directory)

    return prepare


def run_pytest(tests: str, *options: str, **environment: str) -> Callable[[Path, str], Results]:
    def suite(directory: Path, kind: str) -> Results:
        [source] = (path.parent for path in directory.glob("*/PKG-INFO"))
        report = directory / f"{kind}.xml"
        report.unlink(missing_ok=True)
        path = f"{Path(program('3.5', 'etcdctl')).parent}:{os.environ['PATH']}"
        limit = f"--timeout={TEST_SECONDS}"
        command = [python_of(directory), "-m", "pytest", "-q", tests, limit, *options]
        execute(
            [*command, f"--junitxml={report}", "-p", "no:cacheprovider"],
            source,
            directory / f"{kind}.log",
            {**os.environ, "PATH": path, "ETCDCTL_API": "3", **environment},
        )
        return read_junit(report)

    return suite


def read_junit(report: Path) -> Results:
    if not report.exists():
        raise NoResult(f"it wrote no report; see {report.with_suffix('.log')} (with --keep)")
    results = {}
    for case in ElementTree.parse(report).iter("testcase"):
        kinds = {child.tag for child in case}
        result = "failed" if kinds & {"failure", "error"} else "passed"
        name = f"{case.get('classname')}.{case.get('name')}"
        results[name] = "skipped" if "skipped" in kinds else result
    return results


# -- npm's etcd3: its tests are not in the package


def fetch_npm(directory: Path) -> None:
    source = os.environ["ETCD3_SOURCE"]
    run(["git", "clone", "-q", source, "source"], directory)
    run(["git", "checkout", "-q", NPM_VERSION], directory / "source")
    run(["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"], directory / "source")
    run(["npx", "tsc"], directory / "source")


def npm_flags(directory: Path) -> list[str]:
    """Its clients connect over TLS."""
    certificates = directory / "source" / "src" / "test" / "certs"
    url = "https://127.0.0.1:2379"
    return [
        f"--listen-client-urls={url}",
        f"--advertise-client-urls={url}",
        f"--cert-file={certificates}/certs/etcd0.localhost.crt",
        f"--key-file={certificates}/private/etcd0.localhost.key",
    ]


def run_mocha(directory: Path, kind: str) -> Results:
    report = directory / f"{kind}.xml"
    report.unlink(missing_ok=True)
    execute(
        ["npx", "mocha", "--reporter=xunit", f"--reporter-option=output={report}"],
        directory / "source",
        directory / f"{kind}.log",
        {**os.environ, "ETCD_ADDR": "127.0.0.1:2379", "ETCD_VERSION": "3.5.1"},
    )
    return read_junit(report)


# -- etcdctl


def check_perf(directory: Path, kind: str) -> Results:
    """PASS lines of `etcdctl check perf`: throughput, the slowest request, deviation."""
    log = directory / f"{kind}.log"
    command = [program("3.4", "etcdctl"), f"--endpoints={URL}", "check", "perf"]
    execute(command, directory, log, {**os.environ, "ETCDCTL_API": "3"})
    said = log.read_text(errors="replace")
    lines = re.findall(r"(PASS|FAIL)(?:: (\w+))?", said)  # after a progress bar
    print("\n".join(line for line in said.splitlines() if "PASS" in line or "FAIL" in line))
    return {what or "all": {"PASS": "passed"}.get(word, "failed") for word, what in lines}


SUITES = {
    suite.name: suite
    for suite in (
        Suite(
            "aetcd",
            fetch_with_pip(
                *("aetcd==1.0.0", "pytest<8", "pytest-asyncio<0.22", "pytest-cov", "pytest-mock")
            ),
            run_pytest("tests/integration", "--asyncio-mode=auto", TEST_ETCD_HTTP_URL=URL),
        ),
        Suite(
            "etcd3",
            fetch_with_pip(
                *("etcd3==0.12.0", "hypothesis<5.41", "mock", "six", "tenacity<7"),
                *("protobuf<4", "setuptools<81"),
            ),
            run_pytest(
                "tests",
                PYTHON_ETCD_HTTP_URL=URL,
                TEST_ETCD_VERSION="v3.5.1",
                PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION="python",
            ),
        ),
        Suite(
            "etcd3gw",
            fetch_with_pip("etcd3gw==2.7.0", "urllib3", "testtools", "oslotest"),
            run_pytest("etcd3gw/tests", TOOZ_TEST_HTTP_URL=URL),
        ),
        Suite(
            "tooz",
            fetch_with_pip(  # its tests import every driver
                *("tooz==9.1.0", "etcd3gw==2.7.0", "sysv_ipc", "pymemcache", "redis", "kazoo"),
                *("pymysql", "psycopg2-binary", "ddt", "fixtures", "testtools"),
            ),
            run_pytest(
                "tooz/tests/test_coordination.py",
                TOOZ_TEST_URL="etcd3+http://127.0.0.1:2379?api_version=v3",
            ),
        ),
        Suite("npm-etcd3", fetch_npm, run_mocha, npm_flags),
        Suite("check-perf", lambda _: None, check_perf),
    )
}

if __name__ == "__main__":
    sys.exit(main())
