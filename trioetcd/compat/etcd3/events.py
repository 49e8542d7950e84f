"""The events of watches."""

from dataclasses import dataclass
from typing import Any

from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.pb import mvccpb


class Event:
    """The change of one key.

    It has the fields of the new key: `key`, `value`, `version`, `create_revision`, `mod_revision`
    and `lease`.  With `prev_kv=True`, `prev_value` and so on are those of the previous one.
    """

    def __init__(self, event: mvccpb.Event) -> None:
        self._event = event
        self.key = event.kv.key

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):  # `copy` and `pickle` look for hooks before `_event` is set
            raise AttributeError(name)
        field = name.removeprefix("prev_")
        return getattr(self._event.kv if field == name else self._event.prev_kv, field)

    def __str__(self) -> str:
        return f"{type(self)} key={self.key!r} value={self.value!r}"


class PutEvent(Event):
    """A key was created or changed."""


class DeleteEvent(Event):
    """A key was deleted, or its lease has expired."""


@dataclass(eq=False)
class WatchResponse:
    """One message of a watch.  It has no events if it reports progress."""

    header: pb.ResponseHeader
    events: list[Event]


def new_event(event: mvccpb.Event) -> Event:
    """Wrap the server's message."""
    return DeleteEvent(event) if event.type == mvccpb.Event.DELETE else PutEvent(event)
