"""A field of a request is generated, read by the server, and offered by the client.

The source is searched for a field's name, so a name that is already in use is not checked.
"""

import re
from collections.abc import Iterator

from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet

from tests.architecture.source import ROOT
from tests.prerequisites import require_module
from trioetcd.wire.pb.descriptors import FILES

PACKAGES = ("etcdserverpb", "quotapb", "v3electionpb", "v3lockpb")
NOT_FROM_CLIENTS = {
    "Request",
    "InternalRaftRequest",
    "InternalAuthenticateRequest",
    "LeaseCheckpointRequest",
}
# The server reads whichever field of this `oneof` is set, and decides by its type.
READ_BY_TYPE = {"WatchRequest.cancel_request", "WatchRequest.progress_request"}
# The Python client does not offer these fields.
NOT_IN_CLIENT = {
    "AuthUserAddRequest.hashedPassword",
    "AuthUserChangePasswordRequest.hashedPassword",
    "DowngradeVersionTestRequest.ver",
    "PutRequest.ignore_lease",
    "PutRequest.ignore_value",
    "WatchRequest.cancel_request",
}


def request_fields() -> Iterator[tuple[str, str]]:
    for file in map(FileDescriptorProto.FromString, FILES):
        for message in file.message_type if file.package in PACKAGES else ():
            if message.name.endswith("Request") and message.name not in NOT_FROM_CLIENTS:
                yield from ((message.name, field.name) for field in message.field)


def fields_not_in(pattern: str, *folders: str) -> set[str]:
    """The fields whose names are not among the pattern's matches in these folders."""
    paths = [path for folder in folders for path in (ROOT / folder).rglob("*.py")]
    used = {name for path in paths for name in re.findall(pattern, path.read_text("utf-8"))}
    return {f"{message}.{field}" for message, field in request_fields() if field not in used}


def test_the_descriptors_are_those_of_the_proto_files(tmp_path):
    require_module("grpc_tools")
    from scripts.generate.pb import PB, run_protoc

    protos = sorted(path.name for path in PB.glob("*.proto"))
    run_protoc("--include_imports", f"--descriptor_set_out={tmp_path / 'set'}", *protos)
    made = FileDescriptorSet.FromString((tmp_path / "set").read_bytes()).file
    committed = [FileDescriptorProto.FromString(file) for file in FILES]
    assert [file.name for file in made if file not in committed] == [], "run scripts/generate/pb.py"


def test_the_server_reads_every_field():
    unread = fields_not_in(r'[."](\w+)', "actors", "trioetcd/server")
    assert unread <= READ_BY_TYPE, "the server accepts these fields and ignores them"


def test_the_client_offers_every_field():
    unused = fields_not_in(r"(?<=\.)\w+|\b\w+(?==)", "trioetcd/client")
    assert unused <= NOT_IN_CLIENT, "set the field in trioetcd/client, or add it to NOT_IN_CLIENT"
