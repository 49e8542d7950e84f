"""Desired: the keys, roles, users and quotas that one or several files ask for.  Pure.

prefix: shop/
keys:
  db: {host: db.prod, port: 5432}
roles:
  shop:
    - {prefix: shop/, access: read}
    - {queue: mails}
users:
  web: [shop]
quotas:
  shop/: {bytes: 10MiB}
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple, get_args

from yaml import MappingNode, Node, ScalarNode

from trioetcd.actors.apply.quotas import MAX_PREFIX_BYTES
from trioetcd.actors.auth.permissions import is_valid
from trioetcd.actors.auth.store import ROOT
from trioetcd.actors.backend.buckets import MAX_NAME_BYTES
from trioetcd.cli.ctl.arguments import parse_limits
from trioetcd.cli.ctl.batches import describe_key
from trioetcd.cli.errors import CommandFailed, Exit, Misused
from trioetcd.cli.tools.apply import nodes
from trioetcd.cli.tools.apply.nodes import Mistake, Place, line_of
from trioetcd.client.auth import Access, Permission
from trioetcd.client.recipes.queue.protocol.keys import QueueKeys
from trioetcd.client.recipes.schedule.directory import DIRECTORY
from trioetcd.client.values import prefix_range
from trioetcd.wire.go import go_quote

MAX_BYTES = 16 << 20  # of all keys and values; each key repeats the names of its mappings
# What a permission can be about, and the other fields that it can have then.
_SUBJECTS = {
    "prefix": ("access",),
    "key": ("access", "end"),
    "queue": ("namespace",),
    "schedule": ("namespace",),
}
_PERMISSION_FIELDS = (*_SUBJECTS, "access", "end", "namespace")
_NEEDS_KEYS = "--prune needs the section `keys`, which may be `{}`"

type Span = tuple[bytes, bytes]  # a key, and the end of its range
type Role = dict[Span, Access]


class File(NamedTuple):
    name: str
    contents: bytes


class Value(NamedTuple):
    data: bytes
    place: Place


class Limits(NamedTuple):
    """A quota.  None is no limit, and without any limit the prefix has no quota."""

    max_bytes: int | None = None
    max_keys: int | None = None


@dataclass
class Desired:
    prefixes: set[bytes] = field(default_factory=set)  # of the files that have `keys`
    keys: dict[bytes, Value] = field(default_factory=dict)
    roles: dict[str, Role] = field(default_factory=dict)
    users: dict[str, dict[str, Place]] = field(default_factory=dict)  # each user's roles
    quotas: dict[bytes, Limits] = field(default_factory=dict)
    prunes: bool = False  # other keys under the prefixes are to be deleted
    prunes_lookalikes: bool = False  # also the keys that may be a queue's

    def outer_prefixes(self) -> list[bytes]:
        """The prefixes that do not lie within another one, in order."""
        outer: list[bytes] = []
        for prefix in sorted(self.prefixes):
            if not (outer and prefix.startswith(outer[-1])):
                outer.append(prefix)
        return outer


def read_desired(
    files: Iterable[File], *, prunes: bool = False, prunes_lookalikes: bool = False
) -> Desired:
    """Unite one or more files.  Raises CommandFailed, with the file and line of a mistake."""
    reader = _Reader(Desired(prunes=prunes, prunes_lookalikes=prunes_lookalikes))
    starts = []
    for name, contents in files:
        try:
            top = nodes.document(contents)
            reader.add(name, top)
        except Mistake as mistake:
            text = f"{name}, {mistake}{nodes.note_on_format(contents)}"
            raise CommandFailed(text, Exit.INVALID_INPUT) from mistake
        starts.append(Place(name, line_of(top)))
    if prunes and not reader.desired.prefixes:
        raise CommandFailed(f"{starts[0]}: {_NEEDS_KEYS}", Exit.INVALID_INPUT)
    return reader.desired


class _Reader:
    """Adds files to `desired`.  Only a user may be in several of them."""

    def __init__(self, desired: Desired) -> None:
        self.desired = desired
        self._places: dict[tuple[str, str], Place] = {}  # of each role and quota
        self._size = 0  # of all keys and values

    def add(self, file: str, top: Node) -> None:
        """Raises Mistake."""
        desired = self.desired
        given = nodes.fields(top, ("prefix", "keys", "roles", "users", "quotas"))
        parts = {name: node for name, node in given.items() if not nodes.is_blank(node)}
        if "keys" in parts and "prefix" not in parts:
            where = given.get("prefix", top)
            raise Mistake(where, "`keys` needs a `prefix`, such as `prefix: app/`")
        prefix = nodes.name(parts["prefix"], may_be_empty=True) if "prefix" in parts else ""
        if "keys" in parts:
            if desired.prunes and not prefix.endswith("/"):
                raise Mistake(parts["prefix"], "--prune needs a prefix that ends in /")
            desired.prefixes.add(prefix.encode())
        elif desired.prunes and given.keys() & {"prefix", "keys"}:  # it may have been cut short
            raise Mistake(given.get("keys", top), _NEEDS_KEYS)

        def section(name: str) -> Iterable[tuple[Node, Node]]:
            return nodes.entries(parts[name], f"a mapping of {name}") if name in parts else ()

        # `client.settings` takes the prefix `app` for `app/` in the same way.
        start = prefix + "/" * prefix[-1:].isalnum()
        for path, data, line in _leaves(start, section("keys"), 1):
            self._add_key(path, Value(data, Place(file, line)))
        for key, node in section("roles"):
            self._define("role", role := _role_name(key), Place(file, line_of(key)))
            desired.roles[role] = _role(node)
        for key, node in section("users"):
            desired.users.setdefault(_name(key), {}).update(_user(file, node))
        for key, node in section("quotas"):
            self._define("quota", limited := _quota_prefix(key), Place(file, line_of(key)))
            desired.quotas[limited.encode()] = _limits(node)

    def _add_key(self, key: bytes, value: Value) -> None:
        keys, place = self.desired.keys, value.place
        if key in keys:  # also within a file: as `db/host`, and as `host` in `db`
            raise _duplicate(describe_key(key), keys[key].place, place)
        keys[key] = value
        self._size += len(key) + len(value.data)
        if self._size > MAX_BYTES:
            raise Mistake(place.line, f"the keys and values exceed the limit of {MAX_BYTES} bytes")

    def _define(self, kind: str, name: str, place: Place) -> None:
        if first := self._places.get((kind, name)):
            raise _duplicate(f"{kind} {go_quote(name)}", first, place)
        self._places[kind, name] = place


def _duplicate(what: str, first: Place, second: Place) -> Mistake:
    where = f"line {first.line}" if first.file == second.file else first
    return Mistake(second.line, f"the {what} is already set in {where}")


def combined(accesses: Iterable[Access]) -> Access:
    """The access that permits what any of these permits."""
    first, *others = set(accesses)
    return "readwrite" if others else first


# Keys


def _leaves(
    start: str, entries: Iterable[tuple[Node, Node]], depth: int
) -> Iterator[tuple[bytes, bytes, int]]:
    """Each key with its value and its line."""
    for key, node in entries:
        path = start + nodes.name(key)
        if isinstance(node, MappingNode) and node.value:
            inner = nodes.entries(node, "a mapping")
            yield from _leaves(f"{path}/", inner, nodes.deeper(node, depth))
        else:
            text = nodes.text(node) if isinstance(node, ScalarNode) else nodes.as_json(node, depth)
            yield path.encode(), text.encode(), line_of(key)


# Roles and users


def _name(node: Node) -> str:
    name = nodes.name(node)
    if len(name.encode()) > MAX_NAME_BYTES:
        raise Mistake(node, f"a name is limited to {MAX_NAME_BYTES} bytes")
    return name


def _role_name(node: Node) -> str:
    if (name := _name(node)) == ROOT:
        raise Mistake(node, "the role root is built in, and permits everything")
    return name


def _role(node: Node) -> Role:
    role: Role = {}
    expected = "a list of permissions, such as [{prefix: app/, access: read}], or []"
    for element in nodes.elements(node, expected):
        for one in _permissions(element):
            span = one.key, one.range_end
            role[span] = combined([one.access, role.get(span, one.access)])
    return role


def _permissions(node: Node) -> list[Permission]:
    given = nodes.fields(node, _PERMISSION_FIELDS)
    subject = next((name for name in given if name in _SUBJECTS), None)
    if subject is None:
        raise Mistake(node, "a permission needs a `prefix`, a `key`, a `queue` or a `schedule`")
    for word, value in given.items():
        if word not in (subject, *_SUBJECTS[subject]):
            raise Mistake(value, f"a permission for a {subject} cannot have `{word}`")
    name = nodes.name(given[subject], may_be_empty=subject == "prefix").encode()
    if subject in ("queue", "schedule"):
        inside = nodes.name(given["namespace"], may_be_empty=True) if "namespace" in given else ""
        spans = _spans_of_recipe(subject, inside.encode(), name)
        return [Permission("readwrite", *span) for span in spans]
    end = nodes.name(given["end"]).encode() if "end" in given else b""
    if end and not is_valid(name, end):
        raise Mistake(given["end"], "`end` must come after `key`")
    span = prefix_range(name) if subject == "prefix" else (name, end)
    return [Permission(_access(given.get("access", node)), *span)]


def _access(node: Node) -> Access:
    known: tuple[Access, ...] = get_args(Access)
    for access in known:
        if isinstance(node, ScalarNode) and nodes.text(node).lower() == access:
            return access
    raise Mistake(node, "`access` must be read, write or readwrite")


def _spans_of_recipe(kind: str, namespace: bytes, name: bytes) -> list[Span]:
    if kind == "schedule":
        return [prefix_range(namespace + name + b"/"), (namespace + DIRECTORY + name, b"")]
    keys = QueueKeys(name, has_priorities=False)
    return [prefix_range(namespace + one) for one in (keys.items, keys.claims, keys.private)]


def _user(file: str, node: Node) -> dict[str, Place]:
    expected = "a list of roles, such as [reader], or []; set passwords with `user passwd`"
    return {_name(role): Place(file, line_of(role)) for role in nodes.elements(node, expected)}


# Quotas


def _quota_prefix(node: Node) -> str:
    prefix = nodes.name(node, may_be_empty=True)
    if len(prefix.encode()) > MAX_PREFIX_BYTES:
        raise Mistake(node, f"the prefix of a quota is limited to {MAX_PREFIX_BYTES} bytes")
    return prefix


def _limits(node: Node) -> Limits:
    given = nodes.fields(node, ("bytes", "keys"))
    return Limits(
        _limit(given["bytes"], is_size=True) if "bytes" in given else None,
        _limit(given["keys"], is_size=False) if "keys" in given else None,
    )


def _limit(node: Node, *, is_size: bool) -> int | None:
    if not (text := nodes.text(node).strip()):
        raise Mistake(node, "a limit is missing")
    try:
        return parse_limits(text, "")[0] if is_size else parse_limits("", text)[1]
    except Misused as error:
        raise Mistake(node, error.text) from None
