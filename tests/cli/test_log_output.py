"""Log lines in etcd's form."""

import io
import json
import re
from pathlib import Path

import pytest

from trioetcd.cli.log_output import SAMPLED, BadOutput, LineLog, Sampler, open_log
from trioetcd.server.config.log import LogSettings, log_settings
from trioetcd.server.config.sources import ConfigError, read_command_line


def lines(text: io.StringIO) -> list[dict[str, object]]:
    return [json.loads(line) for line in text.getvalue().splitlines()]


def test_a_line_has_zaps_fields_in_order():
    out = io.StringIO()
    LineLog([out]).info("ready to serve client requests", local_member_id="ab", n=1)
    [line] = lines(out)
    assert list(line) == ["level", "ts", "caller", "msg", "local-member-id", "n"]
    assert line["level"] == "info"
    assert line["msg"] == "ready to serve client requests"
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}(Z|[+-]\d{4})", str(line["ts"]))
    assert re.fullmatch(r"cli/test_log_output\.py:\d+", str(line["caller"]))


def test_levels_below_the_threshold_are_silent():
    out = io.StringIO()
    log = LineLog([out], level="warn")
    log.debug("a")
    log.info("b")
    log.warning("c")
    log.bind(x=1).info("d")
    log.bind(x=1).error("e")
    assert [(line["level"], line["msg"]) for line in lines(out)] == [("warn", "c"), ("error", "e")]


def test_of_a_message_that_floods_the_log_only_some_lines_are_written():
    sampler = Sampler()
    for second in ("2026-01-01T00:00:01", "2026-01-01T00:00:02"):
        taken = [sampler.admits(f"{second}.{n:06}Z", "warn", "full") for n in range(1, 251)]
        assert [n for n, is_taken in enumerate(taken, 1) if is_taken] == [
            *range(1, SAMPLED + 1),
            200,
        ]
        assert sampler.admits(second, "warn", "another")
        assert sampler.admits(second, "info", "full")


def test_bound_logs_count_a_message_together():
    out = io.StringIO()
    log = LineLog([out])
    for number in range(300):
        log.bind(number=number).info("the same")
    assert SAMPLED <= len(lines(out)) < 300


def test_bound_fields_are_on_every_line():
    out = io.StringIO()
    LineLog([out]).bind(local_member_id="ab").bind(y=2).info("m", z=3)
    [line] = lines(out)
    assert (line["local-member-id"], line["y"], line["z"]) == ("ab", 2, 3)


def test_console_is_columns():
    out = io.StringIO()
    LineLog([out], as_json=False).warning("slow disk", took="1s")
    assert re.fullmatch(
        r'\S+  WARN   cli/test_log_output\.py:\d+\s+slow disk  \{"took": "1s"\}\n', out.getvalue()
    )


def test_an_unwritable_log_does_not_stop_the_member():
    closed, working = io.StringIO(), io.StringIO()
    closed.close()
    LineLog([closed, working]).info("x")
    assert json.loads(working.getvalue())["msg"] == "x"


def test_outputs_are_files_too(tmp_path: Path):
    log = open_log(LogSettings(outputs=(str(tmp_path / "log"), "/dev/null")))
    log.info("x")
    assert json.loads((tmp_path / "log").read_text())["msg"] == "x"


def test_a_bad_output_is_reported():
    words = (
        'couldn\'t open sink "/no/such/dir/log": open /no/such/dir/log: no such file or directory'
    )
    with pytest.raises(BadOutput, match=f"^{words}$"):
        open_log(LogSettings(outputs=("/no/such/dir/log",)))


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["--log-level=loud"], 'unrecognized level: "loud"'),
        (["--log-format=xml"], 'unknown log format: "xml"'),
        (["--logger=capnslog"], "--logger=capnslog is removed in v3.5"),
        (["--log-outputs=default,x"], 'multi logoutput for "default" is not supported yet'),
        (
            ["--enable-log-rotation", "--log-outputs=a,b"],
            "--log-outputs requires a single file path",
        ),
        (
            ["--enable-log-rotation", "--log-outputs=a", "--log-rotation-config-json={"],
            "improperly formatted log rotation config",
        ),
    ],
)
def test_invalid_log_settings_are_reported(arguments: list[str], words: str):
    with pytest.raises(ConfigError, match=words):
        log_settings(read_command_line(arguments))


@pytest.mark.parametrize(
    ("text", "level"),
    [("INFO", "info"), ("", "info"), ("Warn", "warn"), ("DPanic", "dpanic"), ("debug", "debug")],
)
def test_a_level_may_be_in_any_case_or_blank(text: str, level: str):
    assert log_settings(read_command_line([f"--log-level={text}"])).level == level


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.mark.parametrize(
    ("arguments", "is_json"),
    [([], False), (["--log-format=json"], True), (["--log-format=console"], False)],
)
def test_a_terminal_gets_json_only_if_that_was_asked_for(
    arguments: list[str], is_json: bool, monkeypatch: pytest.MonkeyPatch
):
    terminal = Terminal()
    monkeypatch.setattr("sys.stderr", terminal)
    open_log(log_settings(read_command_line(arguments))).info("x")
    assert terminal.getvalue().startswith("{") == is_json
