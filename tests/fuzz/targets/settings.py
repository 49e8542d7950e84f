"""Text that people type: times, durations, cron expressions, settings, and a member's flags.

Each parser must return a usable result or raise its documented error. Where trioetcd can also
print a value, the printed form must be read as the same value.
"""

import json
import math
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, Literal

import pydantic

from tests.fuzz.inputs import Choice, join, split, text_of
from trioetcd.cli import moments
from trioetcd.cli.errors import Misused
from trioetcd.client.errors import InvalidSettings
from trioetcd.client.recipes.schedule.cron_dialects import NICKNAMES
from trioetcd.client.recipes.schedule.timetable import timetable
from trioetcd.client.recipes.settings_parser import dates, durations, parse_settings
from trioetcd.client.recipes.settings_parser.entries import Unreadable
from trioetcd.server.config.file import read_file
from trioetcd.server.config.flag import show_value
from trioetcd.server.config.flags import BY_NAME
from trioetcd.server.config.sources import ConfigError, HelpAsked, UsageError, read_command_line
from trioetcd.wire import go

MODULES = [
    "trioetcd.actors.cluster.urls",
    "trioetcd.cli.moments",
    "trioetcd.client.recipes.schedule.cron_dialects",
    "trioetcd.client.recipes.schedule.timetable",
    "trioetcd.client.recipes.settings_parser",
    "trioetcd.server.config",
    "trioetcd.wire.go",
]
NOW = datetime(2030, 10, 27, 1, 30, 5, tzinfo=UTC)  # in Europe, this hour occurs twice


def check_moment(data: bytes) -> None:
    try:
        moment = moments.parse_time(text_of(data))
    except Misused:
        return
    if isinstance(moment, moments.At):
        shown = moments.format_time(moment.unix_seconds)
        assert 0 <= moment.unix_seconds - moments.parse_time(shown).unix_seconds <= 1
    else:
        assert 0 <= moment.seconds < math.inf


def check_go_value(data: bytes) -> None:
    text = text_of(data)
    assert go.go_unquote(go.go_quote(data)) == data
    with suppress(ValueError):
        go.go_unquote(text)
    for parse in (go.parse_bool, go.parse_int, go.parse_uint32, go.parse_decimal, go.parse_days):
        with suppress(go.BadValue):
            parse(text)
    try:
        seconds = go.read_duration(text)
    except go.BadValue:
        return
    assert math.isclose(go.read_duration(go.show_duration(seconds)), seconds, abs_tol=1e-9)


def check_time_of_setting(data: bytes) -> None:
    for read in (dates.read_time, dates.read_date, dates.read_datetime, durations.read_duration):
        try:
            value = read(text_of(data))
        except Unreadable, ValueError, OverflowError, OSError:  # `read_scalar` words them
            continue
        assert read(str(value)) == value


def check_cron(data: bytes) -> None:
    try:
        times = timetable(None, 0, text_of(data), None)
    except ValueError:
        return
    now = round(NOW.timestamp() * 1000)
    latest, following = times.latest(now), times.following(now)
    assert latest <= now < following
    assert times.following(latest) == following


class Colour(Enum):
    RED = "red"
    BLUE = 2


@dataclass
class Pool:
    size: int
    idle: timedelta | None = None


@dataclass
class Plain:
    on: bool = False
    mode: Literal["a", 1] | Colour = "a"
    price: Decimal | date = Decimal()
    pair: tuple[float, bytes] | frozenset[time] = frozenset()
    pools: dict[str, Pool] = field(default_factory=dict)
    rest: Any = None


class Model(pydantic.BaseModel):
    on: bool = False
    price: pydantic.ByteSize | datetime | None = None
    pair: list[timedelta] = []
    pools: dict[int, Pool] = {}


def check_settings(data: bytes) -> None:
    """Each part of the input is `key=value`."""
    pairs = (part.partition(b"=") for part in split(data))
    values = {key.decode(errors="backslashreplace"): value for key, _, value in pairs}
    for kind in (Plain, Model):
        try:
            assert isinstance(parse_settings(kind, values, "app/"), kind)
        except InvalidSettings as error:
            # Only an error in the class itself has a cause, and may lack the name of the field.
            if error.__cause__ and not isinstance(error.__cause__, Unreadable | RecursionError):
                raise error.__cause__ from None


def check_configuration_file(data: bytes) -> None:
    with suppress(ConfigError):
        read_file(data, "etcd.yaml")


def check_flags(data: bytes) -> None:
    with suppress(ConfigError, UsageError, HelpAsked):
        read_command_line(list(map(text_of, split(data))))


check = Choice(
    check_moment,
    check_go_value,
    check_time_of_setting,
    check_cron,
    check_settings,
    check_configuration_file,
    check_flags,
)


def seeds() -> Iterator[bytes]:
    duration, moment = go.show_duration(5400.25), moments.format_time(NOW.timestamp())
    for text in (moment, NOW.isoformat(), f"1d{duration}-ago", "99991231 235959,99999 UTC"):
        yield check.seed(check_moment, text)
    for text in (duration, "7d", "0x1_f", "true", go.go_quote(b"a\n\xff\xe2\x80\x8b")):
        yield check.seed(check_go_value, text)
    for value in (
        duration,
        moment,
        NOW.timetz(),
        NOW.timestamp(),
        -timedelta(0.1),
        "P1DT2H",
        "3pm",
    ):
        yield check.seed(check_time_of_setting, str(value))
    for text in (
        *NICKNAMES.values(),
        "@daily",
        f"@every {duration}",
        "TZ=Europe/Berlin */20 22-2 L,1 * FRI-MON",
        "0 5 3 ? FEB FRI#5 *",
        "0 0 LW 2-4/2 5L",
    ):
        yield check.seed(check_cron, text)

    values = {"on": True, "mode": "red", "price": 1.5, "pair": [1, "2"], "pools": {1: {"size": 2}}}
    yield check.seed(check_settings, f"={json.dumps(values)}")
    for name, value in values.items():
        yield check.seed(check_settings, f"{name}={json.dumps(value)}")
    yield check.seed(check_settings, join([b"pools/1/size=3", b"pools/1/idle=1h", b"rest/a/b=c"]))

    for flag in {flag.parse: flag for flag in BY_NAME.values()}.values():
        yield check.seed(check_flags, f"--{flag.name}={show_value(flag.default)}")
        yield check.seed(check_configuration_file, f"{flag.name}: {json.dumps(flag.default)}")
    yield check.seed(check_flags, join([b"-listen-peer-urls", b"http://[::1]:2380,unix://a:1"]))
    for text in (
        "client-transport-security:\n  auto-tls: !!bool yes\n  allowed-cn: [&a b, *a]\n",
        'socket-options: {<<: {reuse-port: y}}\nmax-wals: !!int 0x1_0\n---\nname: "\\U00000041"',
    ):
        yield check.seed(check_configuration_file, text)
