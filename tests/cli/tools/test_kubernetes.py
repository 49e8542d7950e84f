"""Kubernetes' objects as they stand in etcd, shown as kubectl shows them."""

import struct

import pytest
import yaml

from tests.cli.ctl.terminal import open_terminal, say
from trioetcd.cli.tools.values.kubernetes import Undecodable, is_kubernetes, kind_of, to_yaml
from trioetcd.cli.tools.values.value_views import readable, views_of
from trioetcd.wire.pb.varint import encode

type Value = int | str | bytes


def message(*fields: tuple[int, Value]) -> bytes:
    """Protobuf by hand."""
    found = b""
    for number, value in fields:
        if isinstance(value, int):
            found += encode(number << 3) + encode(value)
        else:
            data = value.encode() if isinstance(value, str) else value
            found += encode(number << 3 | 2) + encode(len(data)) + data
    return found


def stored(version: str, kind: str, *fields: tuple[int, Value]) -> bytes:
    """As the API server writes it."""
    return b"k8s\0" + message((1, message((1, version), (2, kind))), (2, message(*fields)))


METADATA = message(
    *((1, "web"), (2, ""), (3, "shop"), (8, message((1, 1_700_000_000)))),
    (11, message((1, "app"), (2, "web"))),
    (12, message((1, "note"), (2, "two\nlines"))),
)


def test_an_object_is_shown_as_by_kubectl():
    get = message((1, "/up"), (2, message((2, 8080))))
    container = message(
        *((1, "web"), (2, "nginx:1"), (6, message((1, "http"), (3, 8080)))),
        (8, message((1, message((1, "cpu"), (2, message((1, "250m"))))))),
        (10, message((1, message((2, get))), (2, 0))),
    )
    volume = message((1, "data"), (2, message((2, message((1, ""))))))
    pod = message((2, container), (1, volume), (3, "Always"))
    value = stored(
        *("apps/v1", "Deployment", (1, METADATA)),
        (2, message((1, 0), (3, message((1, ""), (2, pod))), (7, 0))),
        (3, message((1, 0))),
    )
    assert is_kubernetes(value)
    assert kind_of(value) == "apps/v1 Deployment"
    text = to_yaml(value)
    assert text.startswith("apiVersion: apps/v1\nkind: Deployment\nmetadata:\n  name: web\n")
    assert "    note: |-\n      two\n      lines\n" in text
    found = yaml.safe_load(text)
    assert found["metadata"]["labels"] == {"app": "web"}
    assert "generateName" not in found["metadata"]
    assert found["spec"]["replicas"] == 0
    assert "paused" not in found["spec"]
    spec = found["spec"]["template"]["spec"]
    assert spec["volumes"] == [{"name": "data", "emptyDir": {}}]
    [shown] = spec["containers"]
    assert shown["resources"] == {"limits": {"cpu": "250m"}}
    assert shown["livenessProbe"] == {"httpGet": {"path": "/up", "port": 8080}}


@pytest.mark.parametrize(
    ("version", "kind", "fields", "shown"),
    [
        ("v1", "Secret", [(2, message((1, "a"), (2, b"\xff")))], {"data": {"a": "/w=="}}),
        (
            "rbac.authorization.k8s.io/v1",
            "ClusterRole",
            [(2, message((1, "get"), (3, "pods")))],
            {"rules": [{"verbs": ["get"], "resources": ["pods"]}]},
        ),
        (
            "coordination.k8s.io/v1",
            "Lease",
            [(2, message((1, "me"), (4, message((1, 1_700_000_000), (2, 5000)))))],
            {"spec": {"holderIdentity": "me", "renewTime": "2023-11-14T22:13:20.000005Z"}},
        ),
        (
            "apiextensions.k8s.io/v1",
            "CustomResourceDefinition",
            [(2, message((1, "example.com")))],
            {"spec": {"group": "example.com"}},
        ),
        ("example.com/v9", "Thing", [(2, 7)], {"field 2": 7}),
    ],
)
def test_kinds_of_all_groups_are_known(version, kind, fields, shown):
    found = yaml.safe_load(to_yaml(stored(version, kind, (1, METADATA), *fields)))
    assert found["apiVersion"] == version
    assert found["metadata"]["name"] == "web"
    assert {name: found[name] for name in shown} == shown


def test_a_custom_object_is_json():
    value = b'{"apiVersion":"example.com/v1","kind":"Thing","metadata":{"name":"a"}}'
    assert views_of(value)[:2] == ["yaml", "json"]
    assert readable(value) == "apiVersion: example.com/v1\nkind: Thing\nmetadata:\n  name: a\n"


@pytest.mark.parametrize(
    "value",
    [
        *(b"k8s\0", b"k8s\0\xff", b"k8s\0\x0a\xff", b'{"apiVersion": "kind"', b"k8s\0\x0a\x00"),
        stored("v1", "Pod", (1, 5)),
        stored("v1", "Pod", (2, b"\x0a\x05a")),
        stored("v1", "Pod", (1, b"\x0b")),
        stored("v1", "ConfigMap", (2, message((1, b"\xff"), (2, b"\xfe")))),
        b"k8s\0" + struct.pack("<d", 1.5),
        b'{"apiVersion": 1, "kind": ' + b"[" * 90_000,
        b'{"apiVersion": 1, "kind": ' + b"[" * 800 + b"]" * 800 + b"}",
    ],
)
def test_what_is_broken_is_shown_as_it_is(value: bytes):
    with pytest.raises(Undecodable):
        to_yaml(value)
    assert views_of(value)
    kind_of(value)
    readable(value)


@pytest.mark.slow
async def test_diff_compares_objects_as_yaml_up_to_now():
    def config_map(colour: str) -> bytes:
        return stored("v1", "ConfigMap", (1, METADATA), (2, message((1, "colour"), (2, colour))))

    async with open_terminal() as terminal, terminal.client() as client:
        await client.put("/registry/changed", config_map("red"))
        await client.put("/registry/changed", config_map("blue"))
        await client.put("/registry/new", config_map("\x1b[2J"))
        await client.put("/registry/torn", config_map("red")[:-3])
        shown = await say(terminal, "diff", "/registry/", "2", "now")
        assert shown == await say(terminal, "diff", "/registry/", "2", "0")
    assert "  -  colour: red\n  +  colour: blue\n" in shown
    assert "+ /registry/new\n  + apiVersion: v1\n" in shown
    assert "  + kind: ConfigMap\n" in shown
    assert "+ /registry/torn\n  + k8s\\x00" in shown
    assert "\x1b" not in shown
