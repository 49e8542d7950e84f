"""Requests and parses a member's `/metrics`."""

import re

from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.http import HTTPRequest

_SAMPLE = re.compile(r"(\w+)(?:\{(.*)\})? (\S+)")
_SUFFIX = re.compile(r"_(bucket|sum|count)$")


class Scrape:
    """One answer of /metrics."""

    def __init__(self, text: str) -> None:
        self.types: dict[str, str] = {}
        self.labels: dict[str, set[str]] = {}
        self.samples: dict[str, float] = {}
        for line in text.splitlines():
            if line.startswith("# TYPE"):
                _, _, name, kind = line.split()
                self.types[name] = kind
            elif not line.startswith("#"):
                self._take(line)

    def _take(self, line: str) -> None:
        match = _SAMPLE.fullmatch(line)
        assert match, line
        name, labels, value = match.groups()
        family = name if name in self.types else _SUFFIX.sub("", name)
        assert family in self.types, line
        found = set(re.findall(r'(\w+)="', labels or "")) - {"le"}
        self.labels.setdefault(family, set()).update(found)
        sample = name + (f"{{{labels}}}" if labels else "")
        assert sample not in self.samples, "twice"
        self.samples[sample] = float(value)

    def total(self, name: str, *having: str) -> float:
        """Of all samples of a name whose labels hold these words."""
        return sum(
            value
            for sample, value in self.samples.items()
            if sample.partition("{")[0] == name and all(word in sample for word in having)
        )


async def scrape(node: RunningNode) -> Scrape:
    response = await node.web.handle(HTTPRequest("GET", "/metrics"))
    assert response.status == 200
    assert dict(response.headers)[b"content-type"].startswith(b"text/plain; version=0.0.4")
    return Scrape(response.body.decode())
