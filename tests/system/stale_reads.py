"""`trioetcd` with a planted bug: linearizable reads do not wait for a read index.

A follower that lags then serves stale values, which the fault run must detect.
"""

import runpy
from unittest.mock import patch

from trioetcd.server.api.pipeline.reads import Reads

if __name__ == "__main__":
    with patch.object(Reads, "ask", lambda reads, reply: reply.answer(None)):
        runpy.run_module("trioetcd", run_name="__main__")
