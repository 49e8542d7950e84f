"""A log output that hangs does not stop its callers."""

import io
import json
import threading

from trioetcd.cli.log_output import LineLog
from trioetcd.wire.support import log_thread


class HungOutput(io.StringIO):
    def __init__(self):
        super().__init__()
        self.entered, self.released = threading.Event(), threading.Event()

    def write(self, text):
        self.entered.set()
        self.released.wait()
        return super().write(text)


def test_lines_wait_for_a_hung_output_up_to_a_limit_and_the_rest_is_counted(monkeypatch):
    monkeypatch.setattr(log_thread, "MAX_WAITING_LINES", 2)
    monkeypatch.setattr(log_thread, "EXIT_SECONDS", 60)
    output = HungOutput()
    with LineLog([output]).on_thread() as log:
        for message in "abcde":
            log.bind(member=1).info(message)
            output.entered.wait()
        output.released.set()
        log._thread._last_written.wait()
        log.info("f")
    lines = [json.loads(line) for line in output.getvalue().splitlines()]
    assert [line["msg"] for line in lines] == ["a", "b", "c", "f"]
    assert lines[-1]["dropped-log-lines"] == 2
