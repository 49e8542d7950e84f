"""Reads, sets and removes quotas per prefix."""

from __future__ import annotations

from dataclasses import asdict
from http import HTTPStatus

from trioetcd.cli.ctl.arguments import parse_limits
from trioetcd.cli.ctl.long_work import long_work
from trioetcd.cli.errors import Misused
from trioetcd.cli.tools.ui.cluster import Cluster
from trioetcd.cli.tools.ui.protocol import JSONObject, Query, Refusal, key_of, text_field, text_of
from trioetcd.wire.errors import EtcdError, Status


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
    try:
        max_bytes, max_keys = parse_limits(text_field(body, "bytes"), text_field(body, "keys"))
    except Misused as error:
        raise Refusal(HTTPStatus.BAD_REQUEST, error.text) from error
    prefix = key_of(text_field(body, "prefix"))
    async with long_work(cluster.session, "counting the keys"):
        await cluster.client.maintenance.set_quota(prefix, max_bytes=max_bytes, max_keys=max_keys)
    return {}


async def remove_quota(cluster: Cluster, body: JSONObject) -> JSONObject:
    with cluster.session.limit():
        await cluster.client.maintenance.remove_quota(key_of(text_field(body, "prefix")))
    return {}
