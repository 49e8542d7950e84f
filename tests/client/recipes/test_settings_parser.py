"""One conversion for dataclasses and pydantic, over a table of types and ways to store them."""

import dataclasses
import enum
import json
import re
import subprocess
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Mapping, Sequence
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from ipaddress import IPv4Address
from pathlib import Path
from typing import (
    Annotated,
    Any,
    Generic,
    Literal,
    NamedTuple,
    NewType,
    NotRequired,
    TypedDict,
    TypeVar,
)
from uuid import UUID

import pydantic
import pydantic_settings
import pytest
from pydantic import AliasChoices, AliasPath, BaseModel, Field

from tests.client.recipes.settings_models import (
    MAKERS,
    SECRET,
    dataclass_of,
    each_kind,
    error_of,
    parse,
)

T = TypeVar("T")
Level = enum.Enum("Level", {"LOW": 1, "HIGH": 2})
Codec = enum.Enum("Codec", {"PLAIN": "none", "ZIP": "gzip"})
Rights = enum.IntFlag("Rights", {"READ": 1, "WRITE": 2})


class Point(NamedTuple):
    x: int
    y: int = 0


class Pool(TypedDict):
    size: int
    wait: "NotRequired[timedelta]"


@dataclasses.dataclass(frozen=True)
class Bounds(Generic[T]):  # noqa: UP046
    low: T
    steps: tuple[T, ...] = ()


@dataclasses.dataclass(frozen=True)
class PortBounds(Bounds[int]):
    pass


VALID = [  # a type, a value, and the texts that mean it
    (int, 1000, ["1000", "+1_000", "1000.0"]),
    (NewType("Port", int), 1, ["1"]),
    (Annotated[float, "seconds"], 1.5, ["1.5", "15E-1"]),
    (Decimal, Decimal("0.1"), ["0.1"]),
    (bool, True, ["true", "TRUE", "Yes", "on", "1", "y"]),
    (bool, False, ["False", "NO", "off", "0"]),
    (int | None, None, ["", "null", "None"]),
    (int | float, 1.5, ["1.5"]),
    (int | Literal["auto"], "auto", ["Auto"]),
    (Literal["a", 2], 2, ["2"]),
    (Literal["m", "M"], "M", ["M"]),
    (Level, Level.HIGH, ["2", "HIGH", "high"]),
    (Codec, Codec.ZIP, ["gzip", "GZIP", "zip"]),
    (Codec | None, Codec.PLAIN, ["none"]),
    (Rights, Rights(3), ["3"]),
    (timedelta, timedelta(minutes=90), ["5400", "1h30m", "1h 30m", "1.5H", "PT1H30M", "1:30:00"]),
    (timedelta, timedelta(1, 0.5), ["1d500ms", "P1DT0.5S", "1 day, 0:00:00.500000"]),
    (date, date(2030, 1, 2), ["2030-01-02", "20300102"]),
    (datetime, datetime(2023, 11, 26, 15, 6, 40, 0, UTC), ["2023-11-26t15:06:40z", "1701011200"]),
    (datetime, datetime(1970, 1, 1, tzinfo=UTC), ["0"]),
    (time, time(3, 4), ["03:04"]),
    (Literal["a", None], None, ["null", "None", ""]),
    (Path, Path("/srv/é x"), ["/srv/é x"]),
    (UUID, UUID(int=1), [str(UUID(int=1))]),
    (IPv4Address, IPv4Address("127.0.0.1"), ["127.0.0.1"]),
    (list[int], [1, 2], ["[1, 2]", '["1",\r\n 2]']),
    (list[str | int], ["1", 1], ['["1", 1]']),
    (list[bytes], [b"a"], ['["a"]']),
    (Sequence[Level], [Level.LOW], ['["low"]']),
    (tuple[str, bool], ("1", True), ['[1, "on"]']),
    (frozenset[int], frozenset({1}), ["[1, 1]"]),
    (deque[int], deque([1]), ["[1]"]),
    (Point, Point(1), ['["1"]', "[1, 0]", '{"x": "1"}']),
    (Bounds[Level], Bounds(Level.LOW, (Level.HIGH,)), ['{"low": "low", "steps": ["2"]}']),
    (PortBounds, PortBounds(1), ['{"low": "1"}']),
    (list[Decimal], [Decimal("0.12345678901234567891")], ["[0.12345678901234567891]"]),
    (dict[str, str], {"version": "3.10"}, ['{"version": 3.10}']),
    (list[int], [1000, 1], ["[1e3, 1.0]"]),
    (Counter[str], Counter(a=1), ['{"a": "1"}']),
    (OrderedDict[str, int], OrderedDict(a=1), ['{"a": "1"}']),
    (Mapping[int, Level], {1: Level.LOW}, ['{"1": "LOW"}']),
    (Pool, {"size": 1}, ['{"size": "1"}']),
]
SAVED = ["{}", "{}\n", "{}\r\n", "\ufeff{}\r\n"]
TYPED = [" {} \n\n", '"{}"', "'{}'\n"]
# The key of each way to store a value, and its field.
WAYS = {
    "top": "Config.top",
    "inner/value": "Config.inner.value",
    "items/a/b": "Config.items['a/b']",
    "deep/a/b": "Config.deep['a']['b']",
    "inners/a/value": "Config.inners['a'].value",
}


def config_with(make, hint):
    inner = make("Inner", value=(hint, ...))
    return make(
        "Config",
        top=(hint, None),
        inner=(inner | None, None),
        items=(dict[str, hint], {}),
        deep=(dict[str, dict[str, hint]], {}),
        inners=(dict[str, inner], {}),
        listed=(list[inner], []),
    )


def assert_read_everywhere(kind, stored, expected):
    one = parse(kind, dict.fromkeys(WAYS.keys() - {"items/a/b"} | {"items/a"}, stored))
    found = [one.top, one.inner.value, one.items["a"], one.deep["a"]["b"], one.inners["a"].value]
    assert [(type(value), value) for value in found] == [(type(expected), expected)] * 5, stored


@pytest.mark.slow
@each_kind
@pytest.mark.parametrize(("hint", "expected", "texts"), VALID, ids=[str(row[0]) for row in VALID])
def test_every_type_is_read_in_every_way_of_storing_it(make, hint, expected, texts):
    kind = config_with(make, hint)
    forms = [form.format(texts[0]) for form in SAVED + TYPED]
    for stored in [*texts, *forms, f"{texts[0]}\r\n".encode("utf-16")]:
        assert_read_everywhere(kind, stored, expected)
    for text in texts:
        inner = {"value": text}
        found = parse(kind, {"inner": json.dumps(inner), "listed": json.dumps([inner])})
        assert (found.inner.value, found.listed[0].value) == (expected, expected)


@pytest.mark.quick(2)
@each_kind
@pytest.mark.parametrize("hint", [str, str | None, Any])
def test_text_loses_only_what_an_editor_adds(make, hint):
    kind = config_with(make, hint)
    for text in ("007", " é ", '"quoted"', "null", "[1]", "a\nb", ""):
        for form in SAVED:
            assert_read_everywhere(kind, form.format(text), text)


@each_kind
@pytest.mark.parametrize(
    ("hint", "wrap"), [(pydantic.SecretStr, pydantic.SecretStr), (re.Pattern[str], re.compile)]
)
def test_secrets_and_patterns_keep_their_quotes(make, hint, wrap):
    assert_read_everywhere(config_with(make, hint), ' "a b" \n', wrap('"a b"'))


@each_kind
def test_numbers_in_json_are_plain_floats(make):
    kind = make("Config", a=(list[float], ...), b=(dict[str, Any], ...))
    found = parse(kind, {"a": "[1.50]", "b": '{"x": [{"y": 1.50}]}'})
    assert [(type(one), one) for one in (found.a[0], found.b["x"][0]["y"])] == [(float, 1.5)] * 2


@each_kind
def test_bytes_stay_as_they_are(make):
    assert_read_everywhere(config_with(make, bytes), b"\xff\n", b"\xff\n")


@pytest.mark.quick(9)
@each_kind
@pytest.mark.parametrize(
    ("hint", "stored", "cause"),
    [
        (int, SECRET, "whole number"),
        (int, "1.5", "whole number"),
        (int, "", "whole number"),
        (int, "\"1'", "whole number"),
        (int | float | None, "1,5", "int | float | None"),
        (bool, SECRET, "true, false"),
        (str, b"caf\xe9", "not UTF-8"),
        (Level, SECRET, "one of LOW, HIGH"),
        (Literal["ab", "AB"], "Ab", "one of ab, AB"),
        (timedelta, "P", "1h30m"),
        (timedelta, "3M", "1h30m"),  # it may mean months
        (timedelta, "1e99", "1h30m"),
        (date, "2030-01-02T03:00", "2030-01-02"),
        (IPv4Address, SECRET, "IPv4"),
        (list[str], f"['{SECRET}']", "JSON array (Expecting value: line 1 column 2"),
        (list[str], "{}", "JSON array"),
        (list[int], "[1, null]", "[1]: "),
        (tuple[int, int], "[1]", "2 elements, not 1"),
    ],
)
def test_every_error_names_the_key_the_field_and_the_cause(make, hint, stored, cause):
    kind = config_with(make, hint)
    for key, field in WAYS.items():
        message = error_of(kind, {key: stored})
        assert message.startswith(field)
        assert f"'app/{key}'" in message
        assert cause in message


@each_kind
def test_errors_of_the_structure_name_the_key_and_the_field(make):
    inner = make("Inner", port=(int, ...))
    kind = make(
        "Config", db=(inner, ...), ids=(dict[int, int], {}), pool=(Pool, {}), all=(list[int], [])
    )
    assert "Config.db.port: the key 'app/db/port' is missing" in error_of(kind, {}, "app")
    assert "Config.db.port: the value of 'app/db'" in error_of(kind, {"db": '{"port": "x"}'})
    assert "Config.db: the value of 'app/db'" in error_of(kind, {"db": "{", "db/port": "1"})
    for key, field, named in [
        ("ids/x", "Config.ids['x']", "'app/ids/x'"),
        ("pool/wait", "Config.pool['size']", "'app/pool/size' is missing"),
        (
            "all/0",
            "Config.all",
            "'app/all' is not a valid list[int]: expected a JSON array in a single key",
        ),
    ]:
        message = error_of(kind, {"db/port": "1", key: "1"})
        assert message.startswith(field)
        assert named in message


@each_kind
@pytest.mark.parametrize("make_inner", MAKERS)
def test_a_part_changes_only_that_part_of_the_default(make, make_inner):
    db = make_inner("DB", host=(str, "localhost"), port=(int, 5432))
    prod, changed = db(host="prod"), db(host="prod", port=1)
    site = make("Site", db=(db, db(host="site")), title=(str, ...))
    kind = make(
        "Config",
        db=(db | None, prod),
        site=(site, site(db=prod, title="t")),
        dbs=(dict[str, db], {"a": prod, "b": prod}),
    )
    found = parse(kind, {"db/port": "1", "site/db/port": "1", "dbs/a/port": "1", "dbs/c/port": "1"})
    assert (found.db, found.site) == (changed, site(db=changed, title="t"))
    assert found.dbs == {"a": changed, "b": prod, "c": db(port=1)}
    assert parse(kind, {"db": '{"port": 1}'}).db == changed
    assert parse(kind, {"db": "", "db/": "", "db/port": "1"}).db == changed
    assert parse(kind, {"db": '{"host": "h", "port": 2}', "db/port": "1"}).db == db(
        host="h", port=1
    )
    assert parse(kind, {"dbs": "{}", "dbs/x/y": '{"port": 1}'}).dbs == {"x/y": db(port=1)}
    assert parse(kind, {}).dbs == {"a": db(host="prod"), "b": db(host="prod")}


@each_kind
def test_a_part_of_a_named_tuple_changes_only_that_part(make):
    kind = make("Config", at=(Point, Point(1, 5)))
    assert parse(kind, {"at/x": "3"}).at == parse(kind, {"at": '{"x": 3}'}).at == Point(3, 5)
    assert error_of(kind, {"at/y": "x"}).startswith("Config.at.y: the value of 'app/at/y'")


@each_kind
def test_a_defaultdict_keeps_its_factory(make):
    kind = make("Config", limits=(defaultdict[str, int], defaultdict(lambda: 7, a=1)))
    limits = parse(kind, {"limits/b": "2"}).limits
    assert [limits[name] for name in "abc"] == [1, 2, 7]


@each_kind
@pytest.mark.parametrize(("prefix", "slash"), [("app", "/"), ("app/", "")])
def test_the_key_of_the_prefix_may_have_all_fields_as_json(make, prefix, slash):
    kind = make("Config", a=(int, ...), b=(int, 0))
    assert parse(kind, {"": '{"a": 1, "b": 1}', f"{slash}b": "2"}, prefix) == kind(a=1, b=2)
    assert f"Config.a: the value of '{prefix}'" in error_of(kind, {"": '{"a": "x"}'}, prefix)
    assert "the key 'app/a' is missing" in error_of(kind, {"": "{}"}, prefix)
    assert f"'{prefix}' is not a valid Config" in error_of(kind, {"": "{'a': 1}"}, prefix)


def test_an_init_var_is_read_like_a_field():
    @dataclasses.dataclass
    class Config:
        minutes: dataclasses.InitVar[int] = 0
        seconds: int = dataclasses.field(init=False)

        def __post_init__(self, minutes):
            self.seconds = minutes * 60

    assert parse(Config, {"minutes": "2"}).seconds == 120


@each_kind
def test_a_default_keeps_its_subclass(make):
    base = dataclass_of("Base", port=(int, 0))
    special = dataclasses.make_dataclass("Special", [("region", str)], bases=(base,))
    kind = make("Config", db=(base, special("eu")))
    assert parse(kind, {"db/port": "1"}).db == special("eu", port=1)


@each_kind
def test_a_union_takes_the_class_that_fits_the_keys(make):
    disk = make("Disk", type=(Literal["disk"], "disk"), id=(int, 0))
    cloud = make("Cloud", type=(Literal["cloud"], "cloud"), id=(str, ""), bucket=(str, ""))
    kind = make("Config", store=(disk | cloud, disk(id=5)))
    assert parse(kind, {"store/id": "007"}).store == disk(id=7)
    assert parse(kind, {"store/type": "cloud", "store/id": "007"}).store == cloud(id="007")
    assert parse(kind, {"store/bucket": "b"}).store == cloud(bucket="b")


@each_kind
def test_a_key_may_differ_from_its_field_in_case_and_dashes(make):
    kind = make("Config", max_size=(int, 0), n=(int, 0), N=(int, 0))
    assert parse(kind, {"MAX-SIZE": "1", "N": "2", "n/comment": "x"}) == kind(max_size=1, N=2)
    assert parse(kind, {"MAX_SIZE": "1", "max_size": "2"}).max_size == 2


@pytest.mark.parametrize(
    ("prefix", "values"),
    [
        ("app", {"/limit": "1", "limit": "2", "le/limit": "3", "": "4"}),
        *((prefix, {"limit": "1"}) for prefix in ("app", "app.", "app:", "APP_", "")),
        ("app/", {"limit": "1", "/limit": "2", "": ""}),
    ],
)
def test_any_prefix_finds_its_keys_and_no_others(prefix, values):
    class Config(BaseModel, extra="forbid"):
        limit: int

    assert parse(Config, values, prefix).limit == 1


@each_kind
def test_a_check_of_a_whole_object_names_its_keys(make):
    @dataclasses.dataclass
    class Range:
        low: int = 0
        high: int = 0

        def __post_init__(self):
            raise ValueError("low is above high")

    message = error_of(make("C", r=(Range, ...)), {"r/low": "2", "r/high": "1"})
    assert message.startswith("C.r.low, C.r.high: the values of 'app/r/low', 'app/r/high' are")
    assert message.endswith("low is above high")


def test_a_hint_that_is_a_string_may_name_the_local_class_of_its_default():
    @dataclasses.dataclass(frozen=True)
    class Local:
        port: int = 0

    @dataclasses.dataclass
    class Config:
        db: "Local" = Local()

    assert parse(Config, {"db/port": "1"}).db == Local(1)


# -- What only pydantic has


@pytest.mark.parametrize(
    ("options", "key", "form"),
    [
        ({"alias": "waitFor"}, "waitFor", "%s\n"),
        ({"alias": "waitFor"}, "pause", "%s"),
        ({"alias": "a/b"}, "a/b", "%s"),
        ({"validation_alias": "wait"}, "wait", "%s"),
        ({"validation_alias": AliasChoices("a", "b")}, "b", "%s"),
        ({"validation_alias": AliasPath("a", "b")}, "a/b", "%s"),
        ({"validation_alias": AliasPath("a", 1)}, "a", "[0, %s]"),
        ({"validation_alias": AliasChoices("c", AliasPath("a", "b"))}, "a", '{"b": %s}'),
    ],
)
@pytest.mark.parametrize("base", [BaseModel, pydantic_settings.BaseSettings])
def test_aliases_are_converted_and_named_in_errors(base, options, key, form):
    class Config(base, extra="forbid"):
        pause: timedelta = Field(gt=timedelta(0), **options)

    assert parse(Config, {key: form % "1.5"}).pause == timedelta(seconds=1.5)
    for invalid in ("0", SECRET):
        message = error_of(Config, {key: form % invalid})
        assert message.startswith(f"Config.pause: the value of 'app/{key}'")


def test_validators_that_parse_their_input_get_the_text():
    class Config(BaseModel):
        hosts: Annotated[list[str], pydantic.BeforeValidator(lambda text: text.split(","))]
        share: int

        @pydantic.field_validator("share", mode="before")
        @classmethod
        def without_percent(cls, text):
            return text.removesuffix("%")

    for share in ("5", "5%\n"):
        found = parse(Config, {"hosts": "a,b\n", "share": share})
        assert (found.hosts, found.share) == (["a", "b"], 5)


def test_a_validator_that_leaves_the_text_alone_does_not_prevent_its_conversion():
    class Config(BaseModel):
        level: Annotated[Level, pydantic.BeforeValidator(lambda value: value)]

    assert parse(Config, {"level": "high"}).level is Level.HIGH


def test_pydantic_converts_its_own_types():
    class Config(BaseModel, extra="allow", strict=True):
        token: pydantic.SecretStr
        size: pydantic.ByteSize
        url: pydantic.HttpUrl
        ids: pydantic.RootModel[list[int]]
        raw: pydantic.Json[list[int]]

    values = {"token": "'s'\n", "size": "1KiB", "url": '"http://localhost/"\r\n', "more": "x\n"}
    one = parse(Config, values | {"ids": "[1]", "raw": "[2]"})
    assert (one.token.get_secret_value(), one.size, one.url.host) == ("'s'", 1024, "localhost")
    assert (one.ids.root, one.raw, one.more) == ([1], [2], "x")


def test_the_environment_takes_precedence_over_a_default_whose_part_is_stored(monkeypatch):
    database = pydantic.create_model("DB", host=(str, ""), port=(int, 0))

    class Config(pydantic_settings.BaseSettings, env_nested_delimiter="__"):
        db: database = database(host="default")

    assert parse(Config, {"db/port": "1"}).db == database(host="default", port=1)
    monkeypatch.setenv("DB__HOST", "environment")
    assert parse(Config, {"db/port": "1"}).db == database(host="environment", port=1)
    assert error_of(Config, {"typo": "1"}).startswith("Config.typo: the value of 'app/typo'")


@pytest.mark.slow
def test_dataclasses_need_no_pydantic():
    program = (
        "import dataclasses, sys\n"
        "sys.modules['pydantic'] = None\n"
        "from trioetcd.client.recipes.settings_parser import parse_settings\n"
        "print(parse_settings(dataclasses.make_dataclass('C', [('a', dict)]), {'a/b': b'1'}, ''))"
    )
    assert subprocess.check_output([sys.executable, "-c", program]) == b"C(a={'b': '1'})\n"
