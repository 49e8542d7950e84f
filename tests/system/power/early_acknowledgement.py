"""`trioetcd` with a planted bug: it acknowledges writes at once, and syncs only now and then."""

import itertools
import runpy
from unittest.mock import patch

from trioetcd.actors.wal.writer import LogWriter

if __name__ == "__main__":
    sync, calls = LogWriter.sync, itertools.count()
    with patch.object(LogWriter, "sync", lambda log: None if next(calls) % 50 else sync(log)):
        runpy.run_module("trioetcd", run_name="__main__")
