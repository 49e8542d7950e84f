"""The docstrings that the blocking and asyncio clients derive from Trio's are true of them."""

import ast
import asyncio
import inspect
import re
from contextlib import suppress

import pytest

import trioetcd
from scripts.generate.blocking import kinds_with_proxies
from scripts.generate.reference import markdown
from trioetcd import aio, blocking

IDLE_SECONDS = 0.5  # after which an example counts as one that waits without end
KINDS = [*kinds_with_proxies(), trioetcd.client.Startable]
NOT_BLOCKING = re.compile(r"\b(async|await|tasks?|cancel(s|led|lation)|trio\.[a-z]\w*)\b")
TRUE_OF_BLOCKING = re.compile(
    r"cannot be cancelled|(The Trio and asyncio clients also accept|In Trio and asyncio,) [^.]*\."
)


def docstrings(classes: dict[str, type]) -> dict[str, str]:
    found = {name: kind.__doc__ for name, kind in classes.items()}
    for name, kind in classes.items():
        for member in dir(kind):
            if member[0] != "_":
                found[f"{name}.{member}"] = inspect.getattr_static(kind, member).__doc__
    return {name: text for name, text in found.items() if text}


def examples(texts: dict[str, str]) -> list:
    return [
        pytest.param(code, id=name)
        for name, text in texts.items()
        for code in re.findall(r"(?s)```python waits\n(.*?)```", markdown(text))
    ]


OF_TRIO = docstrings(
    {kind.__qualname__: kind for kind in KINDS}
)  # which the asyncio client shows too
OF_BLOCKING = docstrings(
    {kind.__qualname__: getattr(blocking, kind.__qualname__) for kind in KINDS}
)


def test_no_blocking_docstring_speaks_of_tasks_or_their_cancellation():
    texts = {
        name: TRUE_OF_BLOCKING.sub("", " ".join(doc.split())) for name, doc in OF_BLOCKING.items()
    }
    assert {
        name: found[0] for name, text in texts.items() if (found := NOT_BLOCKING.search(text))
    } == {}


def test_the_examples_are_found():
    names = {example.id for example in examples(OF_BLOCKING)}
    assert {"Client.terms", "Client.stm", "Queue.run_worker", "Startable.start"} <= names


def failures(caplog) -> list[str]:
    return [record.message for record in caplog.records if record.exc_info]


@pytest.mark.slow
@pytest.mark.parametrize("code", examples(OF_BLOCKING))
def test_a_blocking_example_runs(etcd, code, caplog, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    with blocking.open_client(etcd.url) as client:
        client.get("connect")
        with suppress(TimeoutError), blocking.timeout(IDLE_SECONDS):
            exec(code, {"client": client, "trioetcd": trioetcd, "__name__": __name__})
    assert failures(caplog) == []


@pytest.mark.slow
@pytest.mark.parametrize("code", examples(OF_TRIO))
def test_an_example_runs_in_asyncio(etcd, code, caplog, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    compiled = compile(code, "example", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT, dont_inherit=True)

    async def main():
        async with aio.open_client(etcd.url) as client:
            await client.get("connect")
            outcome = eval(compiled, {"client": client, "trioetcd": trioetcd, "__name__": __name__})
            if outcome is not None:
                with suppress(TimeoutError):
                    await asyncio.wait_for(outcome, IDLE_SECONDS)

    asyncio.run(main())
    assert failures(caplog) == []
