"""Decodes the objects that Kubernetes stores (protobuf or JSON), and writes them as YAML.

`kubernetes_schema.bin`, made by scripts/generate/kubernetes_schema.py, lists the fields of each
message by number: name, type, and when they appear in JSON: "always"; "filled", unless zero or
empty; "inline", replaced by the fields inside.  Fields and kinds that are missing there are shown
by their numbers.  A type is a scalar's or a message's name, after "all " for a repeated field, and
after "map " for the values of a map.

A protobuf object is MAGIC and an envelope.  The envelope's field 1 has the API version and the
kind, and its field 2 has the object.
Source: apimachinery pkg/runtime/serializer/protobuf/protobuf.go (k8s.io/api and its companions are
under the Apache License 2.0).
"""

import json
import os.path
import struct
import zlib
from base64 import b64encode
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime, timedelta
from functools import cache
from typing import Any

import yaml

from trioetcd.actors.wal.disk import RealDisk, read_file
from trioetcd.wire.go import show_duration
from trioetcd.wire.pb.varint import decode

MAGIC = b"k8s\0"
_META = ".k8s.io.apimachinery.pkg.apis.meta.v1"
_OBJECT = {"1": ["metadata", f"{_META}.ObjectMeta", "always"]}  # fields that all kinds have
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_VARINT, _LENGTH_DELIMITED = 0, 2  # protobuf wire types
_SIZES = {1: 8, 5: 4}  # bytes of fixed-size values, by protobuf wire type
_BROKEN = (LookupError, ValueError, TypeError, AttributeError, RecursionError)
type Fields = Mapping[str, list[str]]


class Undecodable(Exception):
    """The value is no Kubernetes object, or a broken one."""


def is_kubernetes(value: bytes) -> bool:
    if value.startswith(MAGIC):
        return True
    return value[:1] == b"{" and b'"apiVersion"' in value and b'"kind"' in value


def kind_of(value: bytes) -> str:
    """API version and kind, as `apps/v1 Deployment`; empty if the value is no protobuf object."""
    if not value.startswith(MAGIC):
        return ""
    try:
        return " ".join(_type(_raw(value[len(MAGIC) :])))
    except _BROKEN:
        return ""


def to_yaml(value: bytes) -> str:
    """Raises Undecodable."""

    found = decoded(value)
    try:
        return dump(found)
    except RecursionError as error:
        raise Undecodable("it is nested too deeply") from error


def decoded(value: bytes) -> dict[str, Any]:
    """Raises Undecodable."""
    try:
        if not value.startswith(MAGIC):
            found = json.loads(value)
            if isinstance(found, dict):
                return found
            raise Undecodable("the JSON value is not an object")
        envelope = _raw(value[len(MAGIC) :])
        version, name = _type(envelope)
        fields = _schema().get(f"{_package(version)}.{name}", _OBJECT)
        return {"apiVersion": version, "kind": name} | _message(envelope[2][0], fields)
    except (*_BROKEN, struct.error) as error:
        raise Undecodable(str(error)) from error


def _type(envelope: dict[int, list[Any]]) -> tuple[str, str]:
    """API version and kind, from the envelope around an object."""
    found = _raw(_first(envelope, 1, b""))
    return _first(found, 1, b"").decode(), _first(found, 2, b"").decode()


def _package(version: str) -> str:
    """The protobuf package of an API version: rbac.v1 for `rbac.authorization.k8s.io/v1`."""
    group, _, number = version.rpartition("/")
    word = {"": "core", "internal.apiserver.k8s.io": "apiserverinternal"}.get(group)
    word = word or group.partition(".")[0]
    for place in ("api", f"{_OWNERS.get(word, '')}.pkg.apis"):
        found = f".k8s.io.{place}.{word}.{number}"
        if found in _packages():
            return found
    return ""


_OWNERS = {"apiextensions": "apiextensions_apiserver", "apiregistration": "kube_aggregator"}


@cache
def _schema() -> dict[str, Fields]:
    packed = read_file(RealDisk(), os.path.join(os.path.dirname(__file__), "kubernetes_schema.bin"))
    found: dict[str, Fields] = json.loads(zlib.decompress(packed))
    return found


@cache
def _packages() -> frozenset[str]:
    return frozenset(name.rpartition(".")[0] for name in _schema())


# Protobuf


def _raw(data: bytes) -> dict[int, list[Any]]:
    """Undecoded values, numbers and bytes, by field number.  Raises ValueError."""
    found: dict[int, list[Any]] = {}
    for number, value in _fields(data):
        found.setdefault(number, []).append(value)
    return found


def _first(raw: dict[int, list[Any]], number: int, default: Any) -> Any:
    return raw[number][0] if number in raw else default


def _fields(data: bytes) -> Iterator[tuple[int, Any]]:
    at = 0
    while at < len(data):
        tag, at = decode(data, at)
        value: int | bytes
        if (wire_type := tag & 7) == _VARINT:
            value, at = decode(data, at)
        else:
            size, at = (
                decode(data, at) if wire_type == _LENGTH_DELIMITED else (_SIZES[wire_type], at)
            )
            value, at = data[at : at + size], at + size
        if at > len(data):
            raise ValueError("the data is truncated inside a field")
        yield tag >> 3, value


def _message(data: bytes, fields: Fields) -> dict[str, Any]:
    """A decoded message, with its fields in the order of the schema."""
    found: dict[str, Any] = {}
    for number, value in _fields(data):
        name, kind, manner = fields.get(str(number), (f"field {number}", "unknown", "always"))
        if kind.startswith("map "):
            entry = _raw(value)
            key = _first(entry, 1, b"").decode()
            found.setdefault(name, {})[key] = _value(_first(entry, 2, b""), kind[4:])
        elif kind.startswith("all "):
            found.setdefault(name, []).append(_value(value, kind[4:]))
        else:
            shown = _value(value, kind)
            if manner == "inline" and isinstance(shown, dict):
                found.update(shown)
            elif manner != "filled" or shown or isinstance(shown, dict):
                found[name] = shown
    return found


def _value(value: Any, kind: str) -> Any:
    match kind:
        case "string":
            return value.decode()
        case "bytes":
            return b64encode(value).decode()
        case "bool":
            return bool(value)
        case "int":
            return value - (1 << 64) if value >> 63 else value
        case "double":
            return struct.unpack("<d", value)[0]
        case "unknown":
            return b64encode(value).decode() if isinstance(value, bytes) else value
    name = kind.rpartition(".")[2]
    if name in _SPECIAL:
        return _SPECIAL[name](_raw(value))
    found = _message(value, _schema()[kind])
    if name.startswith("JSONSchemaPropsOr"):  # a union, which JSON Schema writes without a wrapper
        return found.get("schema", next(iter(found.values()), None))
    return found


# Messages with a form of their own in JSON


def _time(raw: dict[int, list[Any]]) -> str | None:
    seconds = _value(_first(raw, 1, 0), "int")
    if not raw or seconds < 0:
        return None  # Go's zero time
    text = (_EPOCH + timedelta(seconds=seconds)).strftime("%Y-%m-%dT%H:%M:%S")
    nanos = _first(raw, 2, 0)
    return f"{text}.{nanos // 1000:06}Z" if nanos else f"{text}Z"


def _text(raw: dict[int, list[Any]]) -> str:
    return str(_first(raw, 1, b"").decode())


def _int_or_string(raw: dict[int, list[Any]]) -> int | str:
    """Field 1 says whether it is the string in field 3, or the number in field 2."""
    if _first(raw, 1, 0):
        return str(_first(raw, 3, b"").decode())
    return int(_value(_first(raw, 2, 0), "int"))


def _json(raw: dict[int, list[Any]]) -> Any:
    return json.loads(_first(raw, 1, b"null") or b"null")


def _duration(raw: dict[int, list[Any]]) -> str:
    return show_duration(_value(_first(raw, 1, 0), "int") / 1e9)


def _items(raw: dict[int, list[Any]]) -> list[str]:
    return [item.decode() for item in raw.get(1, [])]


_SPECIAL = {
    **dict.fromkeys(("Time", "MicroTime"), _time),
    **dict.fromkeys(("Quantity", "QuantityValue"), _text),
    **dict.fromkeys(("FieldsV1", "RawExtension", "JSON"), _json),
    **dict.fromkeys(("ExtraValue", "Verbs"), _items),
    "IntOrString": _int_or_string,
    "Duration": _duration,
}


# YAML as kubectl writes it

WIDTH = 120


def dump(value: dict[str, Any]) -> str:
    return yaml.dump(value, Dumper=_Dumper, sort_keys=False, allow_unicode=True, width=WIDTH)


class _Dumper(getattr(yaml, "CSafeDumper", yaml.SafeDumper)):  # type: ignore[misc]
    """The YAML writer: libyaml's if it is installed, which is faster."""


def _text_node(dumper: yaml.SafeDumper, text: str) -> yaml.Node:
    style = "|" if "\n" in text else None
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style=style)


_Dumper.add_representer(str, _text_node)
