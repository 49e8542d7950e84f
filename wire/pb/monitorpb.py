"""Made by scripts/generate/pb.py; do not edit."""

from typing import Any


def __getattr__(name: str) -> Any:
    """Messages and enums are made when they are first asked for: a client needs few."""
    from trioetcd.wire.pb.pool import find

    made = globals()[name] = find("monitorpb", name)
    return made
