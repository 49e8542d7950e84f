"""The three clients have the same methods, and type checkers know those of the blocking one."""

import ast
import asyncio
import inspect
import subprocess
import sys
from types import ModuleType
from typing import Any

import pytest

import trioetcd
from scripts.generate import blocking as genblocking
from trioetcd import aio, blocking
from trioetcd.testing import serve

LEASED = ("Hold", "Job", "Lease", "Run")
OF_BLOCKING_ALONE = {
    "Client": {"close", "watch_callback"},
    **{name: {"close", "start"} for name in ("Leaders", "Pages", "Watch")},
    **{name: {"is_lost"} for name in LEASED},
}
KINDS = genblocking.kinds_with_proxies()


def methods(kind: type) -> dict[str, Any]:
    found = {name: inspect.getattr_static(kind, name) for name in dir(kind) if name[0] != "_"}
    return {name: one for name, one in found.items() if inspect.isfunction(one)}


def parameters(method: Any) -> list[tuple[str, Any, Any]]:
    found = inspect.signature(method).parameters.values()
    return [(one.name, one.kind, one.default) for one in found]


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.__name__)
@pytest.mark.parametrize("face", ["aio", "blocking"])
def test_all_clients_have_the_same_methods_and_signatures(face: str, kind: type):
    proxy = getattr(blocking, kind.__name__) if face == "blocking" else aio._proxy_of(kind)
    if proxy is None:  # a plain value there
        return
    of_trio, here = methods(kind), methods(proxy)
    extra = OF_BLOCKING_ALONE.get(kind.__name__, set()) if face == "blocking" else set()
    assert here.keys() - of_trio.keys() <= extra
    assert of_trio.keys() <= here.keys()
    for name, method in of_trio.items():
        assert parameters(here[name]) == parameters(method), name
        assert here[name].__doc__ or not method.__doc__, name
        if face == "aio":
            assert inspect.iscoroutinefunction(here[name]) == inspect.iscoroutinefunction(method)


def test_all_clients_are_opened_in_the_same_way():
    opened = parameters(trioetcd.open_client)
    assert parameters(aio.open_client) == opened
    assert parameters(blocking.open_client) == opened


@pytest.mark.slow
def test_the_types_are_those_of_the_client():
    """If not: python scripts/generate/blocking.py"""
    assert genblocking.TARGET.read_text() == genblocking.interface()


def test_every_type_has_a_name():
    assert {kind.__name__ for kind in KINDS} <= set(blocking.__all__)
    assert all(hasattr(blocking, name) for name in blocking.__all__)
    assert set(blocking.__all__) <= set(dir(blocking))


@pytest.mark.slow
def test_the_types_tell_what_objects_have():
    """Also what `__init__` sets, which the generator is told by hand."""
    types = ast.parse(genblocking.TARGET.read_text()).body
    declared = {one.name: names_in(one) for one in types if isinstance(one, ast.ClassDef)}
    with serve() as server:
        client = server.client
        with client.lock("a") as lock, client.cache("") as cache, client.watch("a") as watch:
            for thing in (lock, lock.lease, cache, watch, client.pages(""), client.queue("q")):
                public = {name for name in dir(thing) if name[0] != "_"}
                assert public == declared[type(thing).__name__]


def names_in(kind: ast.ClassDef) -> set[str]:
    found = {one.name for one in kind.body if isinstance(one, ast.FunctionDef)}
    found |= {one.target.id for one in kind.body if isinstance(one, ast.AnnAssign)}  # type: ignore[union-attr]
    return {name for name in found if name[0] != "_"}


def test_an_editor_completes_what_there_is():
    with serve() as server:
        assert {"put", "lock", "maintenance", "close"} <= set(dir(server.client))
        with server.client.lock("a") as lock:
            assert {"token", "lease", "proclaim", "is_lost"} <= set(dir(lock))
    assert {"put", "lock", "maintenance"} <= set(dir(aio.Client))


def test_the_asyncio_client_has_a_type():
    async def main(url: str) -> None:
        async with aio.open_client(url) as client:
            assert isinstance(client, aio.Client)
            assert {"put", "lock", "maintenance"} <= set(dir(client))

    with serve() as server:
        asyncio.run(main(server.url))


def test_the_package_shows_every_public_name():
    assert set(trioetcd.__all__) <= set(dir(trioetcd))
    assert trioetcd.__version__.count(".") == 2
    assert trioetcd.client.KeyValue is not None


@pytest.mark.slow
@pytest.mark.parametrize(
    "module", [name for name in trioetcd.__all__ if isinstance(getattr(trioetcd, name), ModuleType)]
)
def test_each_module_can_be_imported_first_and_by_its_whole_name(module: str):
    code = f"import trioetcd.{module} as found, trioetcd; assert found is trioetcd.{module}"
    subprocess.run([sys.executable, "-c", code], check=True)
