"""Runs one target under atheris. libFuzzer never returns, so each run needs its own process.

A target's folder keeps everything that a later run continues from:

    seeds/         the target's own inputs
    corpus/        the inputs that reached new code
    findings/      for each place that raised, the shortest input (.input) and its traceback (.txt)
    ledger.jsonl   one line for each run, with its CPU seconds and its number of executions
    log            libFuzzer's output from the last run
"""

import gc
import json
import os
import random
import resource
import signal
import time
import traceback
import zlib
from functools import cache
from pathlib import Path
from types import FunctionType
from typing import NoReturn

import atheris

from tests.fuzz.inputs import SEPARATOR, rearranged, retyped, stretched
from tests.fuzz.targets import Target, load

MAX_INPUT_BYTES = 8 << 10
STRETCHED, RETYPED, REARRANGED = 0.001, 0.05, 0.4  # shares of the inputs; see `inputs.py`
FROM_SEEDS = 0.2  # the share that starts again from a seed, because most of the corpus is invalid
MAX_CPU_SECONDS = 5.0  # for one input; instrumented code is about ten times slower
MAX_GROWTH_BYTES = 64 << 20  # by which one input may raise the peak memory of the process
MAX_PROCESS_BYTES = 2 << 30  # beyond this, an allocation fails instead of harming the machine


def main(name: str, folder: Path, seed: int, seconds: float, executions: float) -> NoReturn:
    with (folder / "log").open("w") as log:
        os.dup2(log.fileno(), 2)
    Run(load(name), folder, seed, seconds, executions).start()


class TooSlow(BaseException):
    """An input has used up its CPU time. A parser's `except Exception` does not catch this."""


def check_within_limits(target: Target, data: bytes) -> None:
    """Check one input. The process must have called `set_limits`."""
    peak = _peak_bytes()
    signal.setitimer(signal.ITIMER_PROF, MAX_CPU_SECONDS)
    try:
        target.check(data)
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
    if (growth := _peak_bytes() - peak) > MAX_GROWTH_BYTES:
        raise MemoryError(f"an input of {len(data)} bytes took {growth} bytes of memory")


def set_limits() -> None:
    def interrupt(*_: object) -> NoReturn:
        raise TooSlow(f"the input took more than {MAX_CPU_SECONDS} seconds of CPU time")

    signal.signal(signal.SIGPROF, interrupt)
    resource.setrlimit(resource.RLIMIT_DATA, (MAX_PROCESS_BYTES, MAX_PROCESS_BYTES))


def _peak_bytes() -> int:
    """Unlike `ru_maxrss`, this figure does not start at the peak of the parent process."""
    return int(os.pread(_status(), 4096, 0).partition(b"VmHWM:")[2].split(None, 1)[0]) << 10


@cache
def _status() -> int:
    return os.open("/proc/self/status", os.O_RDONLY)


class Run:
    """Fuzzes until it has used `seconds` of CPU time or made `executions`, and then exits."""

    def __init__(
        self, target: Target, folder: Path, seed: int, seconds: float, executions: float
    ) -> None:
        self._target = target
        self._seeds = list(target.seeds())
        self._folder = folder
        self._seed = seed
        self._max_seconds = seconds
        self._max_executions = executions
        self._chance = random.Random(seed)
        self._executions = 0  # negative while libFuzzer reads the corpus, which does not count
        self._started = 0.0
        self._digest = 0  # of all inputs, which shows whether two runs were the same

    def start(self) -> NoReturn:
        corpus = self._folder / "corpus"
        corpus.mkdir(parents=True, exist_ok=True)
        (self._folder / "findings").mkdir(exist_ok=True)
        seeds = self._write_seeds()
        self._executions = -len(seeds) - len(os.listdir(corpus))
        for function in _functions_of(self._target):
            atheris.instrument_func(function)
        gc.freeze()
        set_limits()
        self._check_earlier_findings()
        signal.signal(signal.SIGINT, self.stop)
        signal.signal(signal.SIGTERM, self.stop)
        options = {
            "seed": self._seed,
            "seed_inputs": ",".join(seeds),  # the order of a folder's files would vary
            "max_len": MAX_INPUT_BYTES,
            "len_control": 100,  # short inputs first; a custom mutator turns this default off
            "reload": 0,
            "handle_int": 0,
            "handle_term": 0,
            "artifact_prefix": f"{self._folder}/findings/",  # for a crash of native code
            # This schedule prefers quick inputs that reach rare code, but it is not repeatable.
            "entropic": int(self._max_executions == float("inf")),
            "entropic_scale_per_exec_time": 1,
        }
        flags = [f"-{name}={value}" for name, value in options.items()]
        atheris.Setup(["fuzz", *flags, str(corpus)], self._execute, custom_mutator=self._mutate)
        atheris.Fuzz()
        raise AssertionError("libFuzzer has returned")

    def _write_seeds(self) -> list[str]:
        (self._folder / "seeds").mkdir(exist_ok=True)
        paths = []
        for number, data in enumerate(self._seeds):
            path = self._folder / "seeds" / str(number)
            path.write_bytes(data)
            paths.append(str(path))
        return paths

    def _check_earlier_findings(self) -> None:
        """Remove the findings that have been fixed."""
        inputs = {path: path.read_bytes() for path in self._folder.glob("findings/*.input")}
        for path in inputs:
            path.unlink()
            path.with_suffix(".txt").unlink(missing_ok=True)
        for data in inputs.values():
            self._check(data)

    def stop(self, *_: object) -> None:
        self._max_seconds = 0

    def _mutate(self, data: bytes, max_bytes: int, seed: int) -> bytes:
        if self._chance.random() < FROM_SEEDS:
            data = self._chance.choice(self._seeds)[:max_bytes]
        if SEPARATOR in data and self._chance.random() < REARRANGED:
            return rearranged(data, self._chance)[:max_bytes]
        if data and self._chance.random() < RETYPED:
            return retyped(data, self._chance)[:max_bytes]
        return atheris.Mutate(data, max_bytes)

    def _execute(self, data: bytes) -> None:
        if self._executions <= 0:
            self._started = time.process_time()
        self._executions += 1
        self._digest = zlib.crc32(data, self._digest)
        self._check(data)
        if data and self._chance.random() < STRETCHED:  # too slow to be kept in the corpus
            self._check(stretched(data, self._chance))
        seconds = time.process_time() - self._started
        if seconds >= self._max_seconds or self._executions >= self._max_executions:
            self._exit(seconds)

    def _check(self, data: bytes) -> None:
        """Record a failure instead of raising it, so that one finding does not hide the others."""
        try:
            check_within_limits(self._target, data)
        except BaseException as error:
            self.record(data, error)

    def record(self, data: bytes, error: BaseException) -> None:
        path = self._folder / "findings" / f"{_name_of(error)}.input"
        if not path.exists() or len(data) < path.stat().st_size:
            path.write_bytes(data)
            report = "".join(traceback.format_exception(error, limit=-30))
            path.with_suffix(".txt").write_text(report, errors="backslashreplace")

    def _exit(self, seconds: float) -> NoReturn:
        line = {
            "seed": self._seed,
            "seconds": round(seconds, 2),
            "executions": max(self._executions, 0),
            "digest": self._digest,
        }
        with (self._folder / "ledger.jsonl").open("a") as ledger:
            print(json.dumps(line), file=ledger)
        os._exit(0)


def _functions_of(target: Target) -> list[FunctionType]:
    """The functions to instrument. atheris's import hook can only select all of `trioetcd`."""
    prefixes = tuple(f"{name}." for name in target.MODULES)
    functions = [
        one
        for one in gc.get_objects()
        if type(one) is FunctionType
        and f"{one.__globals__.get('__name__')}.".startswith(prefixes)
        and one.__code__.co_filename.endswith(".py")  # not the generated methods of a dataclass
    ]
    return sorted(functions, key=lambda f: (f.__code__.co_filename, f.__code__.co_firstlineno))


def _name_of(error: BaseException) -> str:
    """Name a finding after its exception, and the innermost line of our own code."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    place = "anywhere"
    for frame, line in traceback.walk_tb(error.__traceback__):
        module = frame.f_globals.get("__name__", "")
        if module.startswith(("trioetcd.", "tests.")) and module != __name__:
            place = f"{module.rpartition('.')[2]}-{line}"
    return f"{type(error).__name__}-{place}"
