"""A pytest plugin that collects an area's tests once, and then forks a process for each mutant."""

import gc
import json
import multiprocessing
import os
import resource
import signal
import sys
import tempfile
import time
from collections import Counter, defaultdict
from contextlib import suppress
from importlib import import_module
from pathlib import Path

import coverage
import pytest
from _pytest.runner import runtestprotocol
from hypothesis import Phase, given, settings, strategies

from tests.mutation.areas import ROOT, Area
from tests.mutation.mutant import LoadedModule, Mutant
from tests.mutation.state import Results, cache_path, earlier_killers, save

FORK = multiprocessing.get_context("fork")
MAX_HEAP_BYTES = 2 << 30
# A test may take this many times as long as the slowest one in its file, plus a margin.
MAX_SLOWDOWN = 3
CPU_MARGIN_SECONDS = 0.5
WALL_MARGIN_SECONDS = 10  # only for a mutant that waits for ever


class Runner:
    """Tries mutants until `deadline`, each with tests that cost up to `budget` CPU seconds."""

    def __init__(
        self,
        area: Area,
        mutants: dict[str, Mutant],
        results: Results,
        deadline: float,
        budget: float,
    ) -> None:
        self._area, self._mutants, self._results = area, mutants, results
        self._deadline, self._budget = deadline, budget
        self._position = FORK.RawValue("i")  # of the test that the child is running
        self._kills: dict[str, Counter[str]] = defaultdict(Counter)  # by function and test
        self._earlier_killers = earlier_killers()
        for name, killer in self._earlier_killers.items():
            self._kills[_function(name)][killer] += 1

    def main(self) -> None:
        files = [str(path) for path in self._area.tests if path.name.startswith("test_")]
        options = ["-qq", "--assert=plain", "--timeout=0", "--no-summary", "-pno:cacheprovider"]
        options += ["-pno:tests.selection", "-pno:tests.timing", "-m", "not slow and not realtime"]
        sys.exit(pytest.main([*options, *files], plugins=[self]))

    def pytest_sessionstart(self) -> None:
        phases = Phase.explicit, Phase.generate  # without shrinking
        settings.register_profile("mutation", settings(), phases=phases, report_multiple_bugs=False)
        settings.load_profile("mutation")

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed:
            pytest.exit("the tests cannot be collected", 2)
        self._items = {item.nodeid: item for item in session.items}
        self._load_baseline()
        self._modules = {p: LoadedModule(p) for p in {m.path for m in self._mutants.values()}}
        given(strategies.integers())(lambda _: None)()  # the first use of Hypothesis is slow
        gc.freeze()
        trusted = set(self._earlier_killers.values())
        for name, mutant in self._mutants.items():
            if time.monotonic() > self._deadline:
                break
            killer = self._try(mutant, self._tests_for(name, mutant))
            if killer and killer not in trusted:
                _expect_success(self._fork([killer], self._run_limited))
                trusted.add(killer)
            self._kills[_function(name)][killer] += 1
            self._results.add(name, killer)
        return True

    def _load_baseline(self) -> None:
        """Learn what each test costs and covers without a mutant."""
        path = cache_path([*self._area.sources, *self._area.tests])
        if not path.exists():
            _expect_success(self._fork(list(self._items), lambda tests: self._measure(tests, path)))
        self._costs, self._tests_by_line, modules = json.loads(path.read_text())
        self._find_proxies()
        self._limits = defaultdict(lambda: (0, 0))  # by file, since any test may set up a fixture
        for test, item in self._items.items():
            self._limits[item.path] = tuple(
                map(max, self._limits[item.path], self._costs[test], strict=False)
            )
        for module in modules:  # or else each child would import it
            with suppress(ImportError):
                import_module(module)

    def _find_proxies(self) -> None:
        """A test that runs none of the source may check what an earlier one has run and cached."""
        lines = (tests for by_line in self._tests_by_line.values() for tests in by_line.values())
        runs_source, latest = set().union(*lines), {}
        self._proxies = {}  # for each test, the one whose coverage counts for it
        for test, item in self._items.items():
            if test in runs_source:
                latest[item.path] = test
            proxy = self._proxies[test] = latest.get(item.path, test)
            self._costs[test] = max(self._costs[test], self._costs[proxy])

    def _tests_for(self, name: str, mutant: Mutant) -> list[str]:
        """The tests that reach the mutant, with the best chance for their cost first."""
        by_line, kills = self._tests_by_line[mutant.path], self._kills[_function(name)]
        lines = range(mutant.first_line, mutant.last_line + 1)
        reaching = {test for line in lines for test in by_line.get(str(line), ())}
        prices, cases = {}, Counter()
        for test in (test for test, proxy in self._proxies.items() if proxy in reaching):
            cases[function := test.partition("[")[0]] += 1  # each further case adds less
            chance = kills[test] + 0.02 / cases[function]
            is_known_killer = test == self._earlier_killers.get(name)
            prices[test] = 0 if is_known_killer else self._costs[test][0] / chance
        tests, budget = [], self._budget
        for test in sorted(prices, key=prices.get):
            if self._costs[test][0] <= budget:
                budget -= self._costs[test][0]
                tests.append(test)
        return tests

    def _try(self, mutant: Mutant, tests: list[str]) -> str | None:
        function, code = self._modules[mutant.path].compile(mutant)
        original, function.__code__ = function.__code__, code
        killer = self._fork(tests, self._run_limited)
        function.__code__ = original
        return killer

    def _fork(self, tests: list[str], run) -> str | None:
        """Call `run(tests)` in a child and a scratch directory.  Return the test that failed."""

        def child() -> None:
            os.chdir(scratch)
            os.environ["HOME"] = os.environ["TMPDIR"] = tempfile.tempdir = scratch
            resource.setrlimit(resource.RLIMIT_DATA, (MAX_HEAP_BYTES, MAX_HEAP_BYTES))
            run(tests)
            os._exit(0)

        self._position.value = len(tests)  # no test is to blame for an error of this plugin
        with tempfile.TemporaryDirectory(prefix="mutant-") as scratch:
            process = FORK.Process(target=child)
            process.start()
            process.join()
        return tests[self._position.value] if process.exitcode else None

    # In the child

    def _measure(self, tests: list[str], path: Path) -> None:
        sources = {str(source.relative_to(ROOT)): str(source) for source in self._area.sources}
        tracer = coverage.Coverage(data_file=None, include=list(sources.values()))
        tracer.start()
        costs, imported = {}, set(sys.modules)
        for position, test in enumerate(tests):
            tracer.switch_context(test)
            cpu, wall = time.process_time(), time.monotonic()
            self._run(tests, position)
            costs[test] = time.process_time() - cpu, time.monotonic() - wall
        tracer.stop()
        data = tracer.get_data()
        tests_by_line = {name: data.contexts_by_lineno(source) for name, source in sources.items()}
        save(path, [costs, tests_by_line, [name for name in sys.modules if name not in imported]])

    def _run_limited(self, tests: list[str]) -> None:
        """The signals of the two timers end the process."""
        for position, test in enumerate(tests):
            cpu, wall = self._limits[self._items[test].path]
            signal.setitimer(signal.ITIMER_PROF, MAX_SLOWDOWN * cpu + CPU_MARGIN_SECONDS)
            signal.setitimer(signal.ITIMER_REAL, MAX_SLOWDOWN * wall + WALL_MARGIN_SECONDS)
            self._run(tests, position)

    def _run(self, tests: list[str], position: int) -> None:
        self._position.value = position
        item = self._items[tests[position]]
        following = self._items[tests[position + 1]] if position + 1 < len(tests) else None
        runtestprotocol(item, log=False, nextitem=following)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_makereport(self, call: pytest.CallInfo) -> None:
        """Exit at the first failure, before pytest spends time on a traceback."""
        if call.excinfo and not call.excinfo.errisinstance(pytest.skip.Exception):
            os._exit(1)


def _function(name: str) -> str:
    return name.partition(":")[0]


def _expect_success(failed: str | None) -> None:
    if failed:
        pytest.exit(f"{failed} fails without a mutant", 2)
