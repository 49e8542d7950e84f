"""Typed settings: how values are read, and that invalid ones keep the last valid object."""

import asyncio
import datetime
import enum
import traceback
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

import pydantic
import pydantic_settings
import pytest
import trio

from trioetcd import NodeSettings, aio, op, open_node
from trioetcd.client.recipes.settings_parser import parse_settings
from trioetcd.errors import InvalidSettings, PermissionDenied
from trioetcd.testing import serve


class Level(enum.Enum):
    LOW = 1
    HIGH = 2


@dataclass(frozen=True)
class Database:
    host: str = "localhost"
    port: int = 5432


@dataclass(frozen=True)
class Config:
    low: int = 0
    high: int = 10
    name: str = ""
    debug: bool = False
    ratio: float | None = 1.0
    mode: Literal["a", 2] = "a"
    level: Level = Level.LOW
    folder: Path = Path()
    day: datetime.date | None = None
    pause: datetime.timedelta = datetime.timedelta()
    lease: bytes = b""  # also the name by which proxies know a lock
    ports: tuple[int, ...] = ()
    flags: dict[str, bool] = field(default_factory=dict)
    database: Database = Database()

    def __post_init__(self):
        if self.low > self.high:
            raise ValueError("low is above high")


class Model(pydantic.BaseModel):
    low: int = pydantic.Field(0, le=100)
    high: int = 10
    name: str = ""
    debug: bool = False
    ratio: float | None = 1.0
    mode: Literal["a", 2] = "a"
    folder: Path = Path()
    day: datetime.date | None = None
    lease: bytes = b""
    ports: tuple[int, ...] = ()
    flags: dict[str, bool] = {}
    database: Database = Database()


@pytest.mark.parametrize("kind", [Config, Model])
@pytest.mark.parametrize(
    ("key", "value", "expected"),
    [
        ("low", b"\xef\xbb\xbf 7 \r\n", 7),
        ("name", b" 007\n", " 007"),
        ("name", b"null", "null"),
        ("debug", b"False", False),
        ("debug", b"on\n", True),
        ("ratio", b"", None),
        ("ratio", b"1e3", 1000.0),
        ("mode", b"2", 2),
        ("folder", b"/srv\n", Path("/srv")),
        ("day", b"2030-01-02", datetime.date(2030, 1, 2)),
        ("lease", b"\xff\n", b"\xff\n"),
        ("ports", b"[1, 2]", (1, 2)),
        ("flags", b'{"a": true}', {"a": True}),
        ("flags/a", b"no", {"a": False}),
        ("database/port", b"1", Database(port=1)),
        ("database", b'{"host": "h"}', Database(host="h")),
    ],
)
def test_values_are_read_as_people_write_them(kind, key, value, expected):
    parsed = parse_settings(kind, {key: value, "unknown": b"\xff"}, "c/")
    assert getattr(parsed, key.partition("/")[0]) == expected


def test_enums_and_durations_of_a_dataclass():
    for level in (b"HIGH", b"2"):
        parsed = parse_settings(Config, {"level": level, "pause": b"1.5"}, "c/")
        assert (parsed.level, parsed.pause.total_seconds()) == (Level.HIGH, 1.5)


@pytest.mark.parametrize("kind", [Config, Model])
@pytest.mark.parametrize(
    ("key", "value"),
    [
        *(("low", b"1.5"), ("low", b""), ("low", b"999"), ("name", b"\xff"), ("debug", b"maybe")),
        *(("mode", b"b"), ("ports", b"1,2"), ("ports", b'"12"'), ("ports", b"[1.5]")),
        *(("flags", b"[]"), ("database/port", b"x"), ("ports", b"[" * 100_000)),
    ],
    ids=lambda value: repr(value)[:20],
)
def test_an_invalid_value_is_refused(kind, key, value):
    with pytest.raises(InvalidSettings, match="c/"):
        parse_settings(kind, {key: value}, "c/")


@pytest.mark.parametrize("kind", [Config, Model])
async def test_an_invalid_value_keeps_the_last_valid_settings(kind, caplog):
    async with open_node() as node, node.client() as client, client.settings("c/", kind) as config:
        first, changes = config.current, config.changes()
        done = await client.txn(then=[op.put("c/low", 20), op.put("c/high", 30)])
        changed = await anext(changes)
        assert (first.low, changed.low, changed.high, config.error) == (0, 20, 30, None)

        await client.put("c/low", "many")
        done = await client.put("c/high", 40)
        await config.wait_revision(done.revision)
        assert config.current is changed
        assert "low" in str(config.error)
        assert caplog.text.count("the last valid settings stay in use") == 1

        await client.delete("c/low")
        assert await anext(changes) == config.current == kind(high=40)
        assert config.error is None
    with trio.fail_after(1):
        assert [one async for one in changes] == []


async def test_without_valid_settings_the_block_is_not_entered():
    @dataclass
    class Needy:
        url: str

    async with open_node() as node, node.client() as client:
        with pytest.raises(InvalidSettings, match="'c/url' is missing"):
            await client.settings("c/", Needy).__aenter__()
        with pytest.raises(TypeError, match="settings class must be"):
            await client.settings("c/", Config()).__aenter__()


def test_the_environment_fills_the_gaps_of_a_pydantic_settings_class(monkeypatch):
    class FromBoth(pydantic_settings.BaseSettings):
        low: int
        high: int

    monkeypatch.setenv("LOW", "1")
    monkeypatch.setenv("HIGH", "2")
    parsed = parse_settings(FromBoth, {"high": b"3"}, "c/")
    assert (parsed.low, parsed.high) == (1, 3)


@pytest.mark.slow
def test_the_other_clients_return_the_programs_own_class():
    async def in_asyncio(url):
        async with aio.open_client(url) as client, client.settings("c/", Config) as config:
            changes = config.changes()
            await client.put("c/low", 2)
            return await anext(changes), config.current, config.staleness

    with serve() as server, server.client.settings("c/", Config) as config:
        changes = config.changes()
        assert asyncio.run(in_asyncio(server.url)) == (Config(low=2), Config(low=2), 0)
        assert (next(changes), config.current, config.staleness) == (Config(2), Config(2), 0)


@pytest.mark.parametrize("values", [{"token": b"hunter2"}, {"other": b"hunter2"}])
def test_an_error_of_pydantic_shows_no_value(values):
    class Secrets(pydantic.BaseModel, extra="forbid"):
        token: pydantic.SecretStr = pydantic.Field(min_length=20)

    with pytest.raises(InvalidSettings, match="token: ") as caught:
        parse_settings(Secrets, values, "c/")
    assert "hunter2" not in "".join(traceback.format_exception(caught.value))


@pytest.mark.parametrize("kind", [Config, Model])
async def test_a_prefix_without_a_slash_follows_the_keys_below_it(kind):
    async with open_node() as node, node.client() as client, client.settings("c", kind) as config:
        done = await client.txn(then=[op.put("c/low", 2), op.put("c2/high", "other")])
        await config.wait_revision(done.revision)
        assert (config.current, config.error) == (kind(low=2), None)


@pytest.mark.slow
async def test_a_prefix_without_a_slash_needs_only_the_right_to_read_below_it():
    async with open_node(NodeSettings(bcrypt_cost=4)) as node, node.client() as client:
        await client.put("c/low", 2)
        for name in ("root", "app"):
            await client.auth.add_role(name)
            await client.auth.add_user(name, "secret")
            await client.auth.grant_role(name, name)
        await client.auth.grant("app", access="read", prefix="c/")
        await client.auth.enable()
        async with node.client(user="app", password="secret") as app:
            async with app.settings("c", Config) as config:
                assert config.current.low == 2
            with pytest.raises(PermissionDenied):
                await app.settings("d", Config).__aenter__()
