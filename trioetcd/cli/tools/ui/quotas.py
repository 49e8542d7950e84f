"""Reads, sets and removes quotas per prefix."""

from dataclasses import asdict
from http import HTTPStatus

from trioetcd.cli.ctl.arguments import parse_limits
from trioetcd.cli.ctl.long_work import long_work
from trioetcd.cli.errors import Misused
from trioetcd.cli.tools.ui.cluster import Cluster
from trioetcd.cli.tools.ui.protocol import (
    JSONObject,
    Query,
    Refusal,
    key_of,
    text_field,
    text_of,
    ungrouped,
)
from trioetcd.wire.errors import EtcdError, Status

NO_LIMIT = "none"


async def quotas(cluster: Cluster, query: Query) -> JSONObject:
    try:
        with cluster.session.limit():
            found = await cluster.client.maintenance.quotas()
    except EtcdError as error:
        if error.status is not Status.UNIMPLEMENTED:
            raise
        return {"supported": False, "quotas": []}
    rows = [{**asdict(one), "prefix": text_of(one.prefix)} for one in found]
    return {"supported": True, "quotas": rows}


async def set_quota(cluster: Cluster, body: JSONObject) -> JSONObject:
    """An empty field keeps the limit that the prefix has, and `none` removes that limit."""
    prefix = key_of(text_field(body, "prefix"))
    size, keys = text_field(body, "bytes").strip(), text_field(body, "keys").strip()
    if not size and not keys:
        raise Refusal(HTTPStatus.BAD_REQUEST, "Enter a limit of bytes, a limit of keys, or both.")
    if not size or not keys:
        with cluster.session.limit():
            found = await cluster.client.maintenance.quotas()
        if old := next((one for one in found if one.prefix == prefix), None):
            size, keys = size or _text(old.max_bytes), keys or _text(old.max_keys)
    size, keys = ("" if text.lower() == NO_LIMIT else text for text in (size, keys))
    if not size and not keys:
        raise Refusal(HTTPStatus.BAD_REQUEST, "A quota needs at least one limit.")
    try:
        max_bytes, max_keys = parse_limits(ungrouped(size), ungrouped(keys))
    except Misused as error:
        raise Refusal(HTTPStatus.BAD_REQUEST, error.text) from error
    async with long_work(cluster.session, "counting the keys"):
        await cluster.client.maintenance.set_quota(prefix, max_bytes=max_bytes, max_keys=max_keys)
    return {}


def _text(limit: int | None) -> str:
    return NO_LIMIT if limit is None else str(limit)


async def remove_quota(cluster: Cluster, body: JSONObject) -> JSONObject:
    with cluster.session.limit():
        await cluster.client.maintenance.remove_quota(key_of(text_field(body, "prefix")))
    return {}
