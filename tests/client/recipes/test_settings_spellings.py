"""Times and numbers as other programs write them are read as they were meant, or refused."""

import json
import random
from dataclasses import make_dataclass
from datetime import UTC, date, datetime, time, timedelta
from typing import Annotated

import freezegun
import pydantic
import pytest

from tests.client.recipes.settings_models import dataclass_of, each_kind, error_of, parse
from trioetcd.client.errors import InvalidSettings
from trioetcd.client.recipes.settings_parser import parse_settings

MOMENT = datetime(2030, 1, 2, 15, 4, tzinfo=UTC)
READ = {
    timedelta: {
        timedelta(hours=36): [
            "1 12:00:00",  # Django
            "P1DT12H00M00S",
            "36h0m0s",  # Go
            "1d 11h 60min",  # systemd
            "1 day 12:00:00",  # Postgres
            "2 days -12:00:00",
            "0 years 0 mons 1 days 12 hours 0 mins 0.0 secs",
            "P0Y0M1,5D",
            "1.12:00:00",  # .NET
            "1-12:00:00",  # Slurm
            "36:00:00",  # spreadsheets
            "1\N{NO-BREAK SPACE}day, 12 Hours",
        ],
        timedelta(minutes=-90): [
            *("-1 day, 22:30:00", "-1 days +22:30:00", "-01:30:00", "-1h30m0s", "-90 min"),
            *("-PT1H30M", "PT-1H-30M", "-5400"),
        ],
        timedelta(microseconds=1500): ["1.5ms", "1500µs", "1500μs", "1ms 500us", "1500000ns"],
    },
    time: {
        time(9, 30): ["9:30", "0930", "T09:30:00,0", "9:30 a.m."],
        time(0): ["12:00:00 AM", "00"],
        time(12): ["12 PM"],
        time(21): ["9pm", "9:00\N{NARROW NO-BREAK SPACE}PM"],
        time(9, tzinfo=UTC): ["09:00z", "09:00 UTC", "11:00:00+02", "05:30-03:30"],
    },
    datetime: {
        MOMENT: [
            "2030-01-02 16:04:00 +0100 CET",  # Go
            "2030-01-02T15:04:00.000000000Z",
            "2030-01-02 16:04:00+01",  # Postgres
            "2030-01-02 10:04:00.00 -5",  # YAML
            "2030-01-02 3:04 PM UTC",
            "20300102T150400Z",
            "1893596640000",  # JavaScript
        ],
        datetime(2030, 1, 2): ["20300102", "2030-W01-3", "2030-01-01T24:00:00"],
    },
    pydantic.AwareDatetime: {MOMENT: ["2030-01-02 16:04:00+01"]},
    int: {420: ["0o644", "0x1A4", "420.00", "00420"]},
    pydantic.ByteSize: {1536: ["1.5 KiB", "1536"]},
}
REFUSED = {
    timedelta: [
        *("10:30", "1d 10:30", "1 30m", "1h30", "1,5h", "1m 2d", "1.5:00:00", "--5", "1ns", "nan"),
        *("P1M", "P1Y", "1 mon", "-1 12:00:00", "-1 day 2 hours", "1 day ago", "1:12:00:00"),
    ],
    time: [
        *("10.30", "10,30", "10:30.5", "1030.5", "10.30.15", "10:30:00:12", "0.4375", "630"),
        *("09:00-17:00", "10-12", "13:00 PM", "10:30 CET", "10:30 UTC+2"),
    ],
    datetime: [
        *("2030-01-02 10.30", "2030-01-02+02:00", "2030-01-02-05:00", "01/02/2030", "2030"),
        *("47485", "47485.5", "300102", "2030002", "203001021504", "20300102150400", "20300102.15"),
    ],
    pydantic.AwareDatetime: ["47485"],
    date: ["47485", "02.01.2030"],
    int: ["1.000", "1,000", "0644"],
}


def ways_to_store(make, hint):
    """A class, and for each of its fields a function that gives the stored value for a text."""
    kind = make(
        "Config",
        plain=(hint, None),
        validated=(Annotated[hint, pydantic.BeforeValidator(lambda value: value)], None),
        union=(dict[str, hint] | list[hint] | None, None),
    )
    return kind, {"plain": str, "validated": str, "union": lambda text: json.dumps([text])}


@pytest.mark.quick(3)
@each_kind
@pytest.mark.parametrize("hint", READ)
def test_a_value_is_read_as_its_writer_meant_it(make, hint):
    kind, ways = ways_to_store(make, hint)
    for value, texts in READ[hint].items():
        for text in texts:
            found = parse(kind, {key: stored(text) for key, stored in ways.items()})
            assert (found.plain, found.validated, *found.union) == (value,) * 3, text


@pytest.mark.quick(3)
@each_kind
@pytest.mark.parametrize("hint", REFUSED)
def test_a_value_with_several_meanings_is_refused(make, hint):
    kind, ways = ways_to_store(make, hint)
    for text in REFUSED[hint]:
        for key, stored in ways.items():
            assert f"'app/{key}' is" in error_of(kind, {key: stored(text)})


@each_kind
@pytest.mark.parametrize(
    ("hint", "value"),
    [(time, 630), (time, 0.4375), (datetime, 47485), (pydantic.ByteSize, "1,5 GB")],
)
def test_an_ambiguous_value_in_json_is_refused(make, hint, value):
    kind = make("Config", value=(hint, ...))
    assert "not a valid" in error_of(kind, {"": json.dumps({"value": value})})


def test_an_overlong_duration_is_refused():
    kind = dataclass_of("Config", pause=(timedelta, ...))
    assert "200 characters" in error_of(kind, {"pause": "1" * 10**6})


def test_json_after_a_comment_is_not_ignored_silently():
    kind, warnings = dataclass_of("Config", limit=(int, 0)), []
    parse_settings(kind, {"": b'// limits\n{"limit": 5}'}, "app/", warnings.append)
    assert warnings == ["the key 'app/' is ignored, because it does not begin with a JSON object"]


def test_a_subclass_is_read_like_its_base():
    class Opening(time):
        pass

    kind = dataclass_of("Config", at=(Opening, ...))
    assert repr(parse(kind, {"at": "9:30"}).at) == repr(Opening(9, 30))
    assert "not a valid Opening" in error_of(kind, {"at": "10.30"})


@pytest.mark.slow
def test_dates_are_read_while_freezegun_replaces_their_classes():
    with freezegun.freeze_time("2020-01-01"):
        kind = dataclass_of("Config", at=(datetime, ...), day=(date, ...))
        found = parse(kind, {"at": "2030-01-02 15:04Z", "day": "2030-01-02"})
    assert (found.at, found.day) == (MOMENT, MOMENT.date())


def test_a_validator_may_give_an_ambiguous_value_its_meaning():
    hint = Annotated[timedelta, pydantic.BeforeValidator(lambda text: f"{text}:00")]
    kind = pydantic.create_model("Config", a=(hint, ...), b=(pydantic.RootModel[hint], ...))
    found = parse(kind, {"a": "10:30", "b": "10:30"})
    assert found.a == found.b.root == timedelta(hours=10.5)


def test_durations_from_python_are_read_exactly():
    kind, rng = dataclass_of("Config", pause=(timedelta, ...)), random.Random(0)
    for digits in range(1, 20):
        pause = timedelta(microseconds=rng.randrange(10**digits))
        for value in (pause, -pause):
            assert parse(kind, {"pause": str(value)}).pause == value


def test_json_that_utf8_cannot_encode_is_reported_with_its_field():
    kind = make_dataclass("Config", [("token", bytes)])
    with pytest.raises(InvalidSettings, match=r"Config\.token: .* half of a surrogate pair"):
        parse_settings(kind, {"": rb'{"token": "\ud800"}'}, "app/")
