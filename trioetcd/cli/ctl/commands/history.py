"""history: show the versions of a key."""

from __future__ import annotations

from typing import Any

from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.commands.keys import encoded
from trioetcd.cli.ctl.output.answer import own_answer
from trioetcd.cli.ctl.output.go_json import kv_json
from trioetcd.cli.ctl.revisions import Version, versions
from trioetcd.cli.formatting import shortened
from trioetcd.cli.pflag import Flag


async def history(invocation: Invocation) -> None:
    """Print the versions since the last compaction or --from-rev, the oldest first."""
    key = encoded(invocation.only_argument("history needs one argument, a key"))
    limit, parsed = invocation.parsed.number("limit"), invocation.parsed
    client = await invocation.session.client()
    with invocation.session.limit():
        found = [
            version
            async for version in versions(
                client, key, parsed.number("from-rev"), parsed.number("to-rev")
            )
        ]
    if limit:
        found = found[-limit:]
    invocation.session.show(
        own_answer(
            "".join(_line(one) for one in found), lambda: [_version_json(one) for one in found]
        )
    )


def _line(one: Version) -> str:
    if one.is_delete:
        return f"{one.revision:>10}  deleted\n"
    lease = f"  lease {one.kv.lease_id:x}" if one.kv.lease_id else ""
    value = shortened(one.kv.value).replace("\n", "\\n")  # each version takes one line
    return f"{one.revision:>10}  version {one.kv.version}{lease}  {value}\n"


def _version_json(one: Version) -> dict[str, Any]:
    if one.is_delete:
        return {"revision": one.revision, "type": "DELETE"}
    return {"revision": one.revision, "type": "PUT", **kv_json(one.kv)}


COMMANDS = [
    Command(
        ("history",),
        "Shows all versions of a key that have not been compacted",
        history,
        "<key>",
        flags={
            "limit": Flag(0, "show at most this many of the newest versions"),
            "from-rev": Flag(0, "first revision to show"),
            "to-rev": Flag(0, "last revision to show"),
        },
    ),
]
