"""Makes valid JSON of an unexpected structure, for the tests of code that reads JSON."""

import json
from collections.abc import Iterator

WRONG_VALUES = (None, True, -1, 0.5, 1 << 64, float("inf"), float("nan"), "\ud800", [], [[]], {})


def wrong_json(data: bytes | str) -> Iterator[bytes]:
    """Yield copies of a document in which one value is missing or wrong, and a very deep one."""
    yield b"[" * 100_000
    for document in _variants(json.loads(data)):
        yield json.dumps(document).encode()


def _variants(value: object) -> Iterator[object]:
    yield from WRONG_VALUES
    if isinstance(value, dict):
        for name in value:
            yield {other: one for other, one in value.items() if other != name}
            yield from (value | {name: wrong} for wrong in _variants(value[name]))
    elif isinstance(value, list):
        for at, one in enumerate(value):
            yield from ([*value[:at], wrong, *value[at + 1 :]] for wrong in _variants(one))
    elif isinstance(value, str) and value.startswith("{"):
        yield from map(json.dumps, _variants(json.loads(value)))
