"""Build trioetcd/cli/tools/values/kubernetes_schema.bin: how Kubernetes stores its objects.

    python scripts/generate/kubernetes_schema.py FOLDER

FOLDER has checkouts of github.com/kubernetes/{api,apimachinery,apiextensions-apiserver,
kube-aggregator} in `k8s.io/`.  Of their generated.proto files come numbers and types of fields, of
their types.go how a field stands in JSON.  What is written is committed, and is only of use with
`trioetcd.cli.tools.values.kubernetes`, which says what is in it.
"""

import json
import re
import sys
import tempfile
import zlib
from collections.abc import Iterator
from pathlib import Path

from google.protobuf.descriptor_pb2 import DescriptorProto, FieldDescriptorProto, FileDescriptorSet
from grpc_tools import protoc

SCHEMA = Path(__file__).resolve().parents[2] / "trioetcd/cli/tools/values/kubernetes_schema.bin"
METADATA = ".k8s.io.apimachinery.pkg.apis.meta.v1.ObjectMeta"
_STRUCT = re.compile(r"^type (\w+) struct \{\n(.*?)^\}", re.MULTILINE | re.DOTALL)
_FIELD = re.compile(
    r'^\s+(?:(\w+)\s+)?(\S+)\s+`json:"([^"]*)"[^`]*protobuf:"\w+,(\d+)', re.MULTILINE
)
_KINDS = {
    FieldDescriptorProto.TYPE_STRING: "string",
    FieldDescriptorProto.TYPE_BYTES: "bytes",
    FieldDescriptorProto.TYPE_BOOL: "bool",
    FieldDescriptorProto.TYPE_DOUBLE: "double",
    FieldDescriptorProto.TYPE_INT32: "int",
    FieldDescriptorProto.TYPE_INT64: "int",
}


def main(root: Path) -> None:
    protos = [
        str(path.relative_to(root))
        for path in sorted(root.glob("k8s.io/**/generated.proto"))
        if "testapigroup" not in path.parts
    ]
    with tempfile.TemporaryDirectory() as scratch:
        found = Path(scratch, "descriptors")
        if protoc.main(["protoc", f"-I{root}", f"--descriptor_set_out={found}", *protos]) != 0:
            sys.exit("protoc has failed")
        files = FileDescriptorSet.FromString(found.read_bytes())
    messages = {
        f".{file.package}.{message.name}": (message, f"{root}/{Path(file.name).parent}")
        for file in files.file
        for message in file.message_type
    }
    kept: dict[str, dict[str, list[str]]] = {}
    waiting = [name for name, (message, _) in messages.items() if is_object(message)]
    while waiting:
        name = waiting.pop()
        if name not in kept:
            kept[name] = dict(fields_of(*messages[name]))
            waiting += [kind for _, kind, _ in kept[name].values() if kind in messages]
            waiting += [kind[4:] for _, kind, _ in kept[name].values() if kind[4:] in messages]
    text = json.dumps(dict(sorted(kept.items())), separators=(",", ":"))
    SCHEMA.write_bytes(zlib.compress(text.encode(), 9))
    print(f"{len(kept)} messages, {SCHEMA.stat().st_size >> 10} KiB")


def is_object(message: DescriptorProto) -> bool:
    """Objects are stored; lists and the parameters of calls are not."""
    return any(field.type_name == METADATA for field in message.field)


def fields_of(message: DescriptorProto, folder: str) -> Iterator[tuple[str, list[str]]]:
    """By number: name in JSON, type, and how it stands there."""
    maps = {one.name: one for one in message.nested_type if one.options.map_entry}
    tags = tags_of(folder).get(message.name, {})
    for field in message.field:
        entry = maps.get(field.type_name.rpartition(".")[2])
        name, manner = tags.get(field.number, (field.name, "always"))
        if entry is not None:
            kind = "map " + kind_of(entry.field[1])
        elif field.label == field.LABEL_REPEATED:
            kind = "all " + kind_of(field)
        else:
            kind = kind_of(field)
        yield str(field.number), [name or field.name, kind, manner]


def kind_of(field: FieldDescriptorProto) -> str:
    return _KINDS.get(field.type, field.type_name)


_tags: dict[str, dict[str, dict[int, tuple[str, str]]]] = {}


def tags_of(folder: str) -> dict[str, dict[int, tuple[str, str]]]:
    """Of Go's structs, by name and by the number of the field."""
    if folder not in _tags:
        text = "".join(path.read_text() for path in sorted(Path(folder).glob("*types*.go")))
        _tags[folder] = {
            name: {int(found[3]): tag_of(*found) for found in _FIELD.findall(body)}
            for name, body in _STRUCT.findall(text)
        }
    return _tags[folder]


def tag_of(name: str, kind: str, tag: str, number: str) -> tuple[str, str]:
    """Embedded structs have no name; a pointer says more than zero does when it is there."""
    json_name, _, options = tag.partition(",")
    if not name and not json_name:
        return "", "inline"
    is_optional = "omitempty" in options and not kind.startswith("*")
    return json_name, "filled" if is_optional else "always"


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
