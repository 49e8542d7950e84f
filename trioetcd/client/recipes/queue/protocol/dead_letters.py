"""Dead letters, which are stored as one line of JSON, followed by the item's value."""

import json
from dataclasses import dataclass, field

from trioetcd.client.errors import shown
from trioetcd.client.recipes.queue.protocol.keys import (
    LOWEST,
    MALFORMED,
    MAX_FIELD,
    Attempt,
    QueueKeys,
)
from trioetcd.client.values import KeyValue

FOREIGN = "this key was not written by a worker"
SHORT_ERROR_BYTES = 500  # of an error as JSON, for which the put of an item has left space


@dataclass(frozen=True, slots=True)
class DeadLetter:
    """An item that was removed from its queue by `DoNotRetry`, or after `max_attempts`."""

    id: str  # The letter's id, for `requeue` and `discard`.
    value: bytes  # The value that was put into the queue.
    attempts: int  # The number of failed attempts.
    error: str  # Why the last attempt failed, such as "ValueError: no such image".
    priority: int  # The item's priority.  It is 0 unless the queue is a priority queue.
    # When the item became a dead letter, in seconds since 1970 by the worker's clock.  It is None
    # if the worker ran a release before 0.7.
    time: float | None = field(default=None, compare=False)

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8."""
        return self.value.decode()


def encode_letter(value: bytes, priority: int, last: Attempt, time: float) -> bytes:
    header = {"attempts": last.number, "error": last.fatal_error, "priority": priority}
    return json.dumps({**header, "time": round(time, 3)}).encode() + b"\n" + value


def shortened(error: str) -> str:
    """The beginning of an error that fits into the letter of any item.  JSON's escapes count."""
    error = error[:SHORT_ERROR_BYTES]
    while len(json.dumps(error)) > SHORT_ERROR_BYTES:
        error = error[:-1]
    return error


def decode_letter(keys: QueueKeys, kv: KeyValue) -> DeadLetter:
    """A key of another form becomes a letter with its whole value, so that it can be discarded."""
    letter_id = shown(kv.key.removeprefix(keys.dead))
    header, _, value = kv.value.partition(b"\n")
    try:
        fields = json.loads(header)
        priority = min(max(int(fields["priority"]), 0), LOWEST)
        attempts, error = int(fields["attempts"]), str(fields["error"])
        time = fields.get("time")
        is_valid = isinstance(time, int | float) and 0 <= time < MAX_FIELD
        return DeadLetter(letter_id, value, attempts, error, priority, time if is_valid else None)
    except MALFORMED:
        return DeadLetter(letter_id, kv.value, 0, FOREIGN, 0)
