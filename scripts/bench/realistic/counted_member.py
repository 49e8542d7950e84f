"""Run `trioetcd`, and count what its event loop's thread executes between two signals SIGUSR1.

The first argument is a directory.  After each signal, the counts so far are in its file `PID.json`.
"""

import json
import os
import signal
import sys
from pathlib import Path
from types import FrameType
from typing import Any

from trioetcd.__main__ import main

counts = {"passes": 0, "bytecodes": 0}


def trace(frame: FrameType, event: str, _: object) -> Any:
    if event == "opcode":
        counts["bytecodes"] += 1
    elif event == "call":
        frame.f_trace_opcodes, frame.f_trace_lines = True, False
        counts["passes"] += frame.f_code.co_name == "get_events"  # Trio's wait for I/O
    return trace


def toggle(*_: object) -> None:
    sys.settrace(None if sys.gettrace() else trace)
    unfinished = directory / f"{os.getpid()}.tmp"
    unfinished.write_text(json.dumps(counts))
    unfinished.rename(unfinished.with_suffix(".json"))


if __name__ == "__main__":
    directory = Path(sys.argv.pop(1))
    signal.signal(signal.SIGUSR1, toggle)
    raise SystemExit(main())
