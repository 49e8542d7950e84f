"""Undo for the page: shows a plan, and makes the same plan again when it is confirmed."""

from __future__ import annotations

from contextlib import closing
from http import HTTPStatus

from trioetcd.cli.ctl.revisions import revision_at
from trioetcd.cli.ctl.ui.cluster import Cluster
from trioetcd.cli.ctl.ui.keys import excerpt, revision_field, text_field
from trioetcd.cli.ctl.ui.protocol import JSONObject, Query, Refusal, key_of, refusal_of, text_of
from trioetcd.cli.ctl.undo.plan import Change, Plan, Result
from trioetcd.cli.errors import CommandFailed, Misused
from trioetcd.client import KeyValue

SHOWN_KEYS = 200


async def preview(cluster: Cluster, query: Query) -> JSONObject:
    """The first changes that an undo would make, and the numbers of all."""
    try:
        revision = _past(await revision_at(cluster.session, query.text("to")))
    except Misused as error:
        raise Refusal(HTTPStatus.BAD_REQUEST, error.text) from error
    keys: list[JSONObject] = []

    def show(change: Change, now: KeyValue | None, old: KeyValue | None) -> None:
        if len(keys) < SHOWN_KEYS:
            values = {"now": now and excerpt(now.value), "then": old and excerpt(old.value)}
            keys.append(_change_json(change) | values)

    with closing(Plan(cluster.session, query.key("prefix"), revision)) as plan:
        await plan.compare(show)
        return {**_numbers(plan, Result.PLANNED), "present": plan.present, "keys": keys}


async def undo(cluster: Cluster, body: JSONObject) -> JSONObject:
    """Write what was shown at revision `present`; returns the first keys that were left out."""
    revision, present = (_past(revision_field(body, name)) for name in ("revision", "present"))
    with closing(Plan(cluster.session, key_of(text_field(body, "prefix")), revision)) as plan:
        await plan.compare(lambda *_: None, present=present)
        stopped = ""
        try:
            await plan.write()
        except CommandFailed as failure:
            stopped = refusal_of(failure).payload["error"]
        failed = plan.having(Result.CONFLICT, Result.REFUSED, Result.LEASE_ENDED)
        keys = [_change_json(change) for change in list(failed)[:SHOWN_KEYS]]
        return {**_numbers(plan, Result.DONE), "stopped": stopped, "keys": keys}


def _past(revision: int) -> int:
    if not revision:
        raise Refusal(HTTPStatus.BAD_REQUEST, "The first revision is 1.")
    return revision


def _numbers(plan: Plan, result: Result) -> JSONObject:
    left_out = sum(bool(change.why) for change in plan.changes)
    return {"revision": plan.revision, "actions": plan.count(result), "left_out": left_out}


def _change_json(change: Change) -> JSONObject:
    return {"key": text_of(change.key), "action": change.action, "why": change.why}
