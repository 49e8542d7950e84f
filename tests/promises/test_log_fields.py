"""No field enters the log unnoticed.

A member skips the fields that its release does not know.  In a cluster of mixed releases, an entry
with a new field would therefore have different effects on different members.
"""

import json
from pathlib import Path

from trioetcd.wire.pb import etcdserverpb

RECORDED = Path(__file__).with_name("log-fields.json")


def log_fields() -> dict[str, dict[str, int]]:
    """The numbers of the fields of each message that a logged request can contain."""
    found, waiting = {}, [etcdserverpb.InternalRaftRequest.DESCRIPTOR]
    while waiting:
        message = waiting.pop()
        if message.full_name not in found:
            found[message.full_name] = {field.name: field.number for field in message.fields}
            waiting += [field.message_type for field in message.fields if field.message_type]
    return found


def test_the_log_has_only_the_recorded_fields():
    assert log_fields() == json.loads(RECORDED.read_text()), (
        "a field that changes an entry's effect needs a format in actors/cluster/versions.py; "
        f"then record the field in {RECORDED.name}"
    )
