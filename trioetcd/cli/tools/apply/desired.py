"""Desired: the keys, roles, users and quotas that a file asks for.  Pure.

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
from dataclasses import dataclass
from typing import NamedTuple, get_args

from yaml import MappingNode, Node, ScalarNode

from trioetcd.actors.apply.quotas import MAX_PREFIX_BYTES
from trioetcd.actors.auth.permissions import is_valid
from trioetcd.actors.auth.store import ROOT
from trioetcd.actors.backend.buckets import MAX_NAME_BYTES
from trioetcd.cli.ctl.arguments import parse_limits
from trioetcd.cli.ctl.batches import describe_key
from trioetcd.cli.errors import Misused
from trioetcd.cli.tools.apply import nodes
from trioetcd.cli.tools.apply.nodes import Mistake, line_of
from trioetcd.client.auth import Access, Permission
from trioetcd.client.recipes.queue.protocol.keys import QueueKeys
from trioetcd.client.recipes.schedule.directory import DIRECTORY
from trioetcd.client.values import prefix_range

MAX_BYTES = 16 << 20  # of all keys and values; each key repeats the names of its mappings
# What a permission can be about, and the other fields that it can have then.
_SUBJECTS = {
    "prefix": ("access",),
    "key": ("access", "end"),
    "queue": ("namespace",),
    "schedule": ("namespace",),
}
_PERMISSION_FIELDS = (*_SUBJECTS, "access", "end", "namespace")

type Span = tuple[bytes, bytes]  # a key, and the end of its range
type Role = dict[Span, Access]


class Value(NamedTuple):
    data: bytes
    line: int


class Limits(NamedTuple):
    """A quota.  None is no limit, and without any limit the prefix has no quota."""

    max_bytes: int | None = None
    max_keys: int | None = None


@dataclass(frozen=True)
class Desired:
    prefix: bytes
    keys: dict[bytes, Value]
    prunes: bool  # other keys under the prefix are to be deleted
    roles: dict[str, Role]
    users: dict[str, dict[str, int]]  # each user's roles, with their lines
    quotas: dict[bytes, Limits]
    prunes_lookalikes: bool = False  # also the keys that may be a queue's


def read_desired(
    contents: bytes, *, prunes: bool = False, prunes_lookalikes: bool = False
) -> Desired:
    """Raises Mistake."""
    top = nodes.document(contents)
    given = nodes.fields(top, ("prefix", "keys", "roles", "users", "quotas"))
    parts = {name: node for name, node in given.items() if not nodes.is_blank(node)}
    if "keys" in parts and "prefix" not in parts:
        raise Mistake(given.get("prefix", top), "`keys` needs a `prefix`, such as `prefix: app/`")
    prefix = nodes.name(parts["prefix"], may_be_empty=True) if "prefix" in parts else ""
    if prunes and "keys" not in parts:  # the file may have been cut short
        where = given.get("keys", top)
        raise Mistake(where, "--prune needs the section `keys`, which may be `{}`")
    if prunes and not prefix.endswith("/"):
        raise Mistake(parts["prefix"], "--prune needs a prefix that ends in /")

    def section(name: str) -> Iterable[tuple[Node, Node]]:
        return nodes.entries(parts[name], f"a mapping of {name}") if name in parts else ()

    # `client.settings` takes the prefix `app` for `app/` in the same way.
    start = prefix + "/" * prefix[-1:].isalnum()
    return Desired(
        prefix.encode(),
        _keys(_leaves(start, section("keys"), 1)),
        prunes,
        {_role_name(key): _role(node) for key, node in section("roles")},
        {_name(key): _user(node) for key, node in section("users")},
        {_quota_prefix(key): _limits(node) for key, node in section("quotas")},
        prunes_lookalikes,
    )


def combined(accesses: Iterable[Access]) -> Access:
    """The access that permits what any of these permits."""
    first, *others = set(accesses)
    return "readwrite" if others else first


# Keys


def _keys(leaves: Iterable[tuple[bytes, Value]]) -> dict[bytes, Value]:
    keys: dict[bytes, Value] = {}
    size = 0
    for key, value in leaves:
        if key in keys:  # as `db/host`, and as `host` in `db`
            first = keys[key].line
            raise Mistake(value.line, f"the {describe_key(key)} is already set in line {first}")
        keys[key] = value
        size += len(key) + len(value.data)
        if size > MAX_BYTES:
            raise Mistake(value.line, f"the keys and values exceed the limit of {MAX_BYTES} bytes")
    return keys


def _leaves(
    start: str, entries: Iterable[tuple[Node, Node]], depth: int
) -> Iterator[tuple[bytes, Value]]:
    for key, node in entries:
        path = start + nodes.name(key)
        if isinstance(node, MappingNode) and node.value:
            inner = nodes.entries(node, "a mapping")
            yield from _leaves(f"{path}/", inner, nodes.deeper(node, depth))
        else:
            text = nodes.text(node) if isinstance(node, ScalarNode) else nodes.as_json(node, depth)
            yield path.encode(), Value(text.encode(), line_of(key))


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
    for field, value in given.items():
        if field not in (subject, *_SUBJECTS[subject]):
            raise Mistake(value, f"a permission for a {subject} cannot have `{field}`")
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


def _user(node: Node) -> dict[str, int]:
    expected = "a list of roles, such as [reader], or []; set passwords with `user passwd`"
    return {_name(role): line_of(role) for role in nodes.elements(node, expected)}


# Quotas


def _quota_prefix(node: Node) -> bytes:
    prefix = nodes.name(node, may_be_empty=True).encode()
    if len(prefix) > MAX_PREFIX_BYTES:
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
