"""A program's functions and classes may have annotations that cannot be evaluated at run time."""

import asyncio
import dataclasses
import threading
from collections.abc import Hashable
from functools import partial, wraps
from typing import TYPE_CHECKING, ClassVar, NamedTuple, TypedDict

import pydantic
import pytest
import trio

import trioetcd
from tests.client.recipes.settings_models import error_of, parse
from tests.embedding.event_loop import PATIENCE, run

if TYPE_CHECKING:
    import logging
    from collections.abc import Mapping
    from decimal import Decimal

    from trioetcd.client import Job

# -- Functions


def functions(done):
    """Each form that a job's function may have.  All of them call `done`."""

    def plain(job: Job, log: logging.Logger | None = None) -> list[Decimal]:
        done()

    async def awaited[T: Job](job: T) -> Decimal:
        done()

    @wraps(plain)
    def decorated(*arguments):
        plain(*arguments)

    class Worker:
        def __call__(self, job: Job) -> None:
            done()

    return {
        "plain": plain,
        "async": awaited,
        "decorated": decorated,
        "partial": partial(plain, log=None),
        "object": Worker(),
        "method": Worker().__call__,
    }


STARTS = {
    "worker": lambda client, function: client.queue("jobs").run_worker(function),
    "schedule": lambda client, function: client.run_on_schedule("job", function, every=0.01),
    "leader": lambda client, function: client.run_as_leader("job", function),
}
each_start = pytest.mark.parametrize("start", STARTS)


@each_start
@pytest.mark.parametrize("form", functions(None))
@pytest.mark.quick("plain")
async def test_the_trio_client_runs_the_function(start: str, form: str):
    called = threading.Event()
    async with trioetcd.open_node() as node, node.client() as client:
        await client.queue("jobs").put("item")
        STARTS[start](client, functions(called.set)[form])
        assert await trio.to_thread.run_sync(called.wait, PATIENCE)


@each_start
@pytest.mark.slow
def test_the_asyncio_client_runs_the_function(start: str):
    async def main():
        called = asyncio.Event()
        async with trioetcd.aio.open_node() as node, node.client() as client:
            await client.queue("jobs").put("item")
            STARTS[start](client, functions(called.set)["async"])
            return await called.wait()

    assert run(main())


@each_start
@pytest.mark.slow
def test_the_blocking_client_runs_the_function(start: str):
    called = threading.Event()
    with trioetcd.blocking.open_node() as node, node.client() as client:
        client.queue("jobs").put("item")
        STARTS[start](client, functions(called.set)["plain"])
        assert called.wait(PATIENCE)


async def test_a_function_with_the_wrong_parameters_is_still_refused():
    def job(first: Job, second: Job): ...

    async with trioetcd.open_node() as node, node.client() as client:
        for start in STARTS.values():
            with pytest.raises(TypeError, match="must take one argument or none"):
                start(client, job)


# -- Classes of settings

type Price = Decimal
type Pair[T] = tuple[T, T]


class Point(NamedTuple):
    x: int = 0
    weight: Decimal | None = None


class Limits(TypedDict, total=False):
    calls: int
    cost: Decimal


@dataclasses.dataclass
class Config:
    log: ClassVar[logging.Logger]
    port: int = 0
    either: Decimal | str = ""
    quoted: "Decimal | None" = None
    prices: list[Decimal] | str = ""
    price: Price = 0
    point: Point | None = None
    limits: Limits | None = None
    ports: Pair[int] = (0, 0)


def test_an_undefined_type_does_not_disturb_the_other_settings():
    stored = {"port": "1", "point": "[2]", "limits/calls": "3", "ports": '["4", "5"]'}
    expected = Config(port=1, point=Point(2), limits={"calls": 3}, ports=(4, 5))
    assert parse(Config, stored) == expected


@pytest.mark.parametrize(
    "key", ["either", "quoted", "prices", "price", "price/part", "point/weight", "limits/cost"]
)
def test_a_value_for_an_undefined_type_is_refused_with_the_remedy(key: str):
    error = error_of(Config, {key: "[1]"})
    assert f"Config.{key.partition('/')[0]}" in error
    assert "import what it needs outside `if TYPE_CHECKING`" in error


def test_an_undefined_type_is_shown_as_it_is_written():
    @dataclasses.dataclass
    class Prices:
        by_name: Mapping[str, int] | None = None

    assert "the type `Mapping[str, int] | None` of" in error_of(Prices, {"by_name": "{}"})


type Optional[T = int] = T | None


@dataclasses.dataclass
class Generic[Free, Abstract: Hashable, Bounded: int, Unknown: Decimal, Default = int]:
    free: Free
    abstract: Abstract
    bounded: Bounded
    default: Default
    alias: Optional
    unknown: Unknown | None = None


def test_a_type_parameter_without_an_argument_is_its_default_or_its_bound():
    stored = dict.fromkeys(["free", "abstract", "bounded", "default", "alias"], "4")
    assert parse(Generic, stored) == Generic("4", "4", 4, 4, 4)
    assert "is undefined at run time" in error_of(Generic, stored | {"unknown": "4"})


class Model(pydantic.BaseModel):
    database: Database | None = None


@pydantic.dataclasses.dataclass
class Validated:
    database: Database | None = None


@dataclasses.dataclass
class Plain:
    database: Database | None = None


@dataclasses.dataclass
class Database:
    port: int


@pytest.mark.parametrize("kind", [Model, Validated, Plain])
def test_a_field_may_name_a_class_that_is_defined_later(kind):
    assert parse(kind, {"database/port": "1"}).database == Database(1)
