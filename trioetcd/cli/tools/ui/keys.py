"""Reads and writes keys for the page: the tree, values, history, search and edits."""

import unicodedata
from hashlib import sha256
from http import HTTPStatus

import trio

from trioetcd.cli.ctl.key_history import KeyHistory, Version
from trioetcd.cli.formatting import one_line, printable_json
from trioetcd.cli.tools.attribution import Attribution, attributions
from trioetcd.cli.tools.ui.cluster import Cluster
from trioetcd.cli.tools.ui.diff_lines import changed_lines
from trioetcd.cli.tools.ui.failures import READING, needing
from trioetcd.cli.tools.ui.key_tree import level
from trioetcd.cli.tools.ui.protocol import (
    JSONObject,
    Query,
    Refusal,
    Send,
    key_of,
    number_of,
    text_field,
    text_of,
)
from trioetcd.cli.tools.values.kubernetes import kind_of
from trioetcd.cli.tools.values.value_views import (
    READABLE_BYTES,
    indented,
    piece,
    readable,
    views_of,
)
from trioetcd.client import KeyValue, Listing
from trioetcd.client import key as condition_on
from trioetcd.client.txn import Operation, delete, get
from trioetcd.client.values import prefix_range
from trioetcd.wire.errors import Compacted
from trioetcd.wire.pb import etcdserverpb

SEARCH_KEYS = 1_000  # keys in one read
MAX_FOUND = 1_000  # matches after which a search stops
PAGE_VERSIONS = 100  # of a key's history
EXCERPT = 160  # characters of a value in a list
EDITED_BYTES = 1 << 20  # largest value that can be edited in the page
ATTRIBUTED_BYTES = 30_000  # longest key that fits, in hexadecimal, into a request to a member


async def folder(cluster: Cluster, query: Query) -> JSONObject:
    prefix = query.key("prefix")
    async with needing(cluster.session, READING, prefix):
        with cluster.session.limit():
            found = await level(cluster.client, prefix, query.key("from"), query.number("revision"))
    return {
        "entries": [
            {"path": text_of(one.path), "folder": one.is_folder, "keys": one.keys}
            for one in found.entries
        ],
        "rest": text_of(found.rest),
        "revision": found.revision,
    }


async def key(cluster: Cluster, query: Query) -> JSONObject:
    """A key's revisions and lease, and the first piece of its value."""
    kv = await _read(cluster, query.key("key"), query.number("revision"))
    views = views_of(kv.value)
    payload = {**facts_of(kv), "views": views, "editable": _is_editable(kv.value)}
    if len(kv.value) > READABLE_BYTES:
        payload["note"] = f"Values above {READABLE_BYTES >> 20} MiB have no JSON or YAML view."
    if kv.lease_id:
        with cluster.session.limit():
            left = await cluster.client.time_to_live(kv.lease_id)
        payload |= {"remaining": left.remaining, "ttl": left.granted}
    return payload


def facts_of(kv: KeyValue) -> JSONObject:
    return {
        "key": text_of(kv.key),
        "created": kv.create_revision,
        "revision": kv.mod_revision,
        "version": kv.version,
        "lease": f"{kv.lease_id:x}" if kv.lease_id else "",
        "size": len(kv.value),
        "digest": _digest(kv),
    }


def _digest(kv: KeyValue) -> str:
    """A revision does not identify a value: a new or restored cluster may use it again."""
    return sha256(kv.value).hexdigest()


async def value(cluster: Cluster, query: Query) -> JSONObject:
    """A piece of a value in one of its views; `view=edit` returns the whole text unchanged."""
    kv = await _read(cluster, query.key("key"), query.number("revision"))
    view = query.text("view", "text")
    if view == "edit":
        if not _is_editable(kv.value):
            raise Refusal(HTTPStatus.BAD_REQUEST, "This value cannot be edited as text.")
        return {"text": kv.value.decode(), "rest": None}
    if view == "json" and view in views_of(kv.value):  # the escapes of text would not be JSON
        found = piece(
            printable_json(indented(kv.value.decode())).encode(), "text", query.number("at")
        )
    else:
        found = piece(kv.value, view, query.number("at"))
    return {"text": found.text, "rest": found.rest}


def _is_editable(value: bytes) -> bool:
    """Whether a browser can edit the value; it would change line breaks other than LF."""
    try:
        text = value.decode()
    except UnicodeDecodeError:
        return False
    return len(value) <= EDITED_BYTES and "\r" not in text


async def _read(cluster: Cluster, name: bytes, revision: int) -> KeyValue:
    """The key at a revision (0: the present one).  Raises Refusal if it did not exist."""
    try:
        with cluster.session.limit():
            found = await cluster.client.range(name, b"", revision=revision)
    except Compacted:
        return await _read_compacted(cluster, name, revision)
    if not found.items:
        when = f"at revision {revision}" if revision else "now"
        details = {"absent": True, "revision": found.revision}
        raise Refusal(HTTPStatus.NOT_FOUND, f"There is no such key {when}.", details)
    return found.items[0]


async def _read_compacted(cluster: Cluster, name: bytes, revision: int) -> KeyValue:
    """A compaction keeps the version that was current then, but not the revisions to read it at."""
    with cluster.session.limit():
        kv = await cluster.client.get(name)
    if kv and kv.mod_revision <= revision:
        return kv
    versions = await KeyHistory(cluster.session, name).newest(1, last=revision)
    if not versions or versions[0].is_delete:
        raise Refusal(HTTPStatus.GONE, f"Revision {revision:,} has been compacted.")
    return versions[0].kv


async def history(cluster: Cluster, query: Query, send_line: Send) -> None:
    """The newest versions up to revision `last` (0: the present), in the order of their writes."""
    kept = KeyHistory(cluster.session, query.key("key"))
    versions = await kept.newest(PAGE_VERSIONS + 1, last=query.number("last"))
    for one in versions[-PAGE_VERSIONS:]:
        payload: JSONObject = {"revision": one.revision, "deleted": one.is_delete}
        if not one.is_delete:
            payload = {**facts_of(one.kv), **payload, "text": excerpt(one.kv.value)}
        await send_line(payload)
    undo_to = await _undo_revision(kept, versions, query) if versions else None
    await send_line({"complete": True, "more": len(versions) > PAGE_VERSIONS, "undo_to": undo_to})


async def _undo_revision(kept: KeyHistory, versions: list[Version], query: Query) -> int | None:
    """The last revision at which the version `old` was current; None if it still is.

    The version's own revision may be compacted, and other keys of a prefix may be younger than it.
    By default, `old` is the second newest version, or else the key's absence before its creation.
    """
    old = query.number("old") or versions[-2:][0].revision
    later = [one.revision for one in versions if one.revision > old]
    if old < versions[0].revision or (not later and query.number("last")):
        following = await kept.next_change(old)
    else:
        following = min(later, default=None)
    if following is None and not query.number("old") and versions[0].kv.version == 1:
        following = old if await kept.first_readable(old - 1, old) < old else None
    return following and following - 1


async def changes(cluster: Cluster, query: Query) -> JSONObject:
    """When and by whom consecutive revisions of a key were made."""
    revisions = sorted(map(number_of, query.all("revision")))
    if len(name := query.key("key")) > ATTRIBUTED_BYTES:
        found = dict.fromkeys(revisions, Attribution.unknown("the key is too long to ask about it"))
    else:
        found = await attributions(cluster.session, name, revisions)
    return {
        "changes": [
            {"revision": revision, **one.to_json(), "time": one.time}
            for revision, one in found.items()
        ]
    }


def excerpt(value: bytes) -> str:
    """The beginning of a value, in one line; for protobuf objects of Kubernetes, their kind."""
    if kind := kind_of(value):
        return kind
    text = one_line(value[: 4 * EXCERPT])
    is_whole = len(value) <= 4 * EXCERPT and len(text) <= EXCERPT
    return text if is_whole else text[:EXCERPT] + "…"


async def differences(cluster: Cluster, query: Query) -> JSONObject:
    """The lines that differ between two revisions of a key, in its most readable view."""
    sides, absent = [], []
    for revision in map(query.number, ("old", "new")):
        try:
            sides.append((await _read(cluster, query.key("key"), revision)).value)
        except Refusal as refusal:
            if not refusal.payload.get("absent"):
                raise
            sides.append(b"")
            absent.append(revision)
    if len(absent) == len(sides):
        return {"lines": [], "note": "The key exists at neither revision."}
    found = await _compare(*sides)
    if absent:
        rest = found["note"] if any(sides) else "At the other revision, its value is empty."
        found["note"] = f"The key does not exist at revision {absent[0]:,}. {rest}".strip()
    return found


async def _compare(old: bytes, new: bytes) -> JSONObject:
    if old == new:
        return {"lines": [], "note": "Both revisions have the same value."}
    texts = _compared_text(old), _compared_text(new)
    if texts[0] is None or texts[1] is None:
        return {"lines": [], "note": f"Binary value: {len(old)} bytes before, {len(new)} after."}
    return await trio.to_thread.run_sync(changed_lines, texts[0], texts[1])


def _compared_text(value: bytes) -> str | None:
    """None for a binary value."""
    text = readable(value)
    return printable_json(text) if text and views_of(value)[0] == "json" else text


async def search(cluster: Cluster, query: Query, send_line: Send) -> None:
    """Search for keys under a prefix that contain a text, in any case; also reports progress.

    It pauses as long as each read has taken, so it causes at most half of the load that one client
    can cause.
    """
    prefix, wanted = query.key("prefix"), _folded(query.key("text"))
    start, end = prefix_range(prefix)
    scanned = total = found = revision = 0
    while True:
        began = trio.current_time()
        async with needing(cluster.session, READING, prefix):
            with cluster.session.limit():
                page = await cluster.client.range(
                    start, end, limit=SEARCH_KEYS, revision=revision, keys_only=True
                )
        revision, total = revision or page.revision, total or page.count
        scanned += len(page.items)
        hits = [text_of(kv.key) for kv in page.items if wanted in _folded(kv.key)]
        room, found = MAX_FOUND - found, found + len(hits)
        is_last = not page.more or found >= MAX_FOUND
        is_cut = is_last and (page.more or found > MAX_FOUND)
        progress = {"scanned": scanned, "total": total, "complete": is_last, "is_cut": is_cut}
        await send_line({"found": hits[:room], **progress})
        if is_last:
            return
        start = page.items[-1].key + b"\0"
        await trio.sleep(trio.current_time() - began)


def _folded(key: bytes) -> str:
    """The form in which texts are equal that differ in case, or in how accents are encoded."""
    return unicodedata.normalize("NFC", text_of(key).casefold())


# Edits: each succeeds only if the key is still as it was shown


async def put(cluster: Cluster, body: JSONObject) -> JSONObject:
    """Write a key, which keeps its lease.  Revision 0: the key must not exist."""
    name, revision, text = _key(body), revision_field(body), text_field(body, "value")
    request = etcdserverpb.PutRequest(key=name, value=key_of(text), ignore_lease=revision > 0)
    change = etcdserverpb.RequestOp(request_put=request)
    return await _change(cluster, body, change, request.value)


async def remove(cluster: Cluster, body: JSONObject) -> JSONObject:
    name, revision = _key(body), revision_field(body)
    if not revision:
        raise Refusal(HTTPStatus.BAD_REQUEST, "Deleting a key requires its current revision.")
    return await _change(cluster, body, delete(name))


async def _change(
    cluster: Cluster, body: JSONObject, change: Operation, value: bytes | None = None
) -> JSONObject:
    """Write `value` to a key, or delete the key.  Raises Refusal if it is not as it was shown."""
    name, revision, digest = _key(body), revision_field(body), body.get("digest")
    with cluster.session.limit():
        kv = await cluster.client.get(name) if digest else None
        if kv and kv.mod_revision == revision and _digest(kv) != digest:
            text = "The key has another value than the page has shown, as after a restore."
            raise Refusal(HTTPStatus.CONFLICT, text, {"conflict": facts_of(kv)})
        done = await cluster.client.txn(
            when=[condition_on(name).mod_revision == revision], then=[change], otherwise=[get(name)]
        )
    if done.succeeded:
        return {"revision": done.revision}
    found = done.results[0]
    assert isinstance(found, Listing)
    # After a change whose outcome was unknown, the writer may have been this page.
    if not found.items:
        raise Refusal(HTTPStatus.CONFLICT, "The key has been deleted.", {"conflict": None})
    [kv] = found.items
    text = f"Another client changed this key at revision {kv.mod_revision}."
    if not revision:
        text = "This key already exists."
    elif kv.value == value:
        text = f"The key already has this value, since revision {kv.mod_revision}."
    elif kv.mod_revision < revision:
        text = "The key is older than the page has shown, as after a restore."
    raise Refusal(HTTPStatus.CONFLICT, text, {"conflict": facts_of(kv)})


def _key(body: JSONObject) -> bytes:
    name = key_of(text_field(body, "key"))
    if not name:
        raise Refusal(HTTPStatus.BAD_REQUEST, "A key cannot be empty.")
    return name


def revision_field(body: JSONObject, name: str = "revision") -> int:
    found = body.get(name)
    if not isinstance(found, int) or isinstance(found, bool) or not 0 <= found < 1 << 63:
        raise Refusal(HTTPStatus.BAD_REQUEST, f"`{name}` is missing, or is not a valid revision")
    return found
