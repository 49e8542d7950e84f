"""Prometheus' text format: metric families, their samples and labels.

Written by hand: `prometheus_client` insists that the names of counters end in `_total`, and
several of etcd's do not.
Source: prometheus.io/docs/instrumenting/exposition_formats (version 0.0.4).
"""

from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from itertools import accumulate
from typing import Literal

from trioetcd.wire.support.timing import Histogram

CONTENT_TYPE = b"text/plain; version=0.0.4; charset=utf-8"

type Kind = Literal["counter", "gauge", "histogram"]
type Labels = Mapping[str, str]
_NONE: Labels = {}


class Family:
    """A metric with all its samples."""

    def __init__(self, name: str, kind: Kind, meaning: str) -> None:
        self.name = name
        self.kind = kind
        self.meaning = meaning
        self.lines: list[str] = []

    def add(self, value: float, **labels: str) -> Family:
        return self.add_shown(value, braces(labels))

    def add_shown(self, value: float, labels: str) -> Family:
        """Add a sample whose labels `braces` has already written, for labels that never change."""
        self.lines.append(f"{self.name}{labels} {_number(value)}")
        return self

    def observe(self, durations: Histogram, **labels: str) -> Family:
        return self.buckets(durations.bounds, durations.counts, durations.total_seconds, **labels)

    def buckets(
        self, bounds: Sequence[float], counts: Sequence[int], total: float, **labels: str
    ) -> Family:
        """Add a histogram's buckets; `counts` has one item more than `bounds`: larger values."""
        reached = list(accumulate(counts))
        shown = braces(labels)
        others = f"{shown[:-1]}," if shown else "{"
        for bound, count in zip(_bounds(tuple(bounds)), reached, strict=True):
            self.lines.append(f'{self.name}_bucket{others}le="{bound}"}} {count}')
        self.lines.append(f"{self.name}_sum{shown} {_number(total)}")
        self.lines.append(f"{self.name}_count{shown} {reached[-1]}")
        return self


def counter(name: str, meaning: str, value: float | None = None) -> Family:
    """A counter, with its value if it has no labels."""
    return _family(name, "counter", meaning, value)


def gauge(name: str, meaning: str, value: float | None = None) -> Family:
    """See `counter`."""
    return _family(name, "gauge", meaning, value)


def histogram(name: str, meaning: str, durations: Histogram | None = None) -> Family:
    """See `counter`."""
    family = Family(name, "histogram", meaning)
    return family if durations is None else family.observe(durations)


def _family(name: str, kind: Kind, meaning: str, value: float | None) -> Family:
    family = Family(name, kind, meaning)
    return family if value is None else family.add(value)


def render(families: Iterable[Family]) -> bytes:
    """The response body: families sorted by name, without those that have no samples."""
    lines: list[str] = []
    for family in sorted(families, key=lambda one: one.name):
        if family.lines:
            meaning = family.meaning.replace("\\", r"\\").replace("\n", r"\n")
            lines.append(f"# HELP {family.name} {meaning}")
            lines.append(f"# TYPE {family.name} {family.kind}")
            lines += family.lines
    return "\n".join([*lines, ""]).encode()


def braces(labels: Labels) -> str:
    """Labels as they are written after a metric's name."""
    if not labels:
        return ""
    return "{" + ",".join(f'{name}="{_escaped(value)}"' for name, value in labels.items()) + "}"


def _escaped(value: str) -> str:
    return value.replace("\\", r"\\").replace("\n", r"\n").replace('"', r"\"")


def _number(value: float) -> str:
    """A sample's value; whole numbers have no decimal point, as in Go."""
    if value.__class__ is int:
        return str(value)
    return str(int(value)) if abs(value) < 1e15 and value == int(value) else repr(value)


@cache
def _bounds(bounds: tuple[float, ...]) -> tuple[str, ...]:
    """The `le` labels of a histogram.  Cached: there are a dozen sets of bounds, all constant."""
    return (*map(_bound, bounds), "+Inf")


def _bound(value: float) -> str:
    """A bound as Go writes it: queries compare the label `le` as text."""
    if abs(value) < 1e6:
        return _number(value)
    shown = (f"{value:.{digits}e}" for digits in range(17))
    return next(text for text in shown if float(text) == value)
