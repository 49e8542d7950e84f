"""What a member says of itself to tools that ask."""

import pytest
from google.protobuf import descriptor_pb2, descriptor_pool

from tests.seams import open_node
from trioetcd.server.api.pipeline.local_calls import Caller
from trioetcd.server.api.services.reflection import PATHS
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.wire.errors import Status
from trioetcd.wire.grpc.server.service import Context
from trioetcd.wire.net.network import Peer
from trioetcd.wire.pb import reflectionpb

Request = reflectionpb.ServerReflectionRequest


async def ask(*requests: Request, path: str = PATHS[0]):
    found = []
    async with open_node(NodeSettings()) as node:
        caller = Caller(node.registry, Context(path, {}, Peer()))
        async with caller.stream(path, *requests) as stream:
            while (message := await stream.next()) is not None:
                found.append(reflectionpb.ServerReflectionResponse.FromString(message))
    return found


@pytest.mark.parametrize("path", PATHS)
async def test_all_services_are_listed(path: str):
    [answer] = await ask(Request(host="h", list_services="*"), path=path)
    names = [one.name for one in answer.list_services_response.service]
    assert "etcdserverpb.KV" in names
    assert "v3lockpb.Lock" in names
    assert "grpc.reflection.v1.ServerReflection" in names
    assert (answer.valid_host, answer.original_request.list_services) == ("h", "*")


async def test_the_descriptors_suffice_to_make_calls():
    """Another program can build all messages of a service from the answer."""
    [answer] = await ask(Request(file_containing_symbol="v3electionpb.Election"))
    pool = descriptor_pool.DescriptorPool()
    files = [
        descriptor_pb2.FileDescriptorProto.FromString(data)
        for data in answer.file_descriptor_response.file_descriptor_proto
    ]
    assert files[0].name == "v3electionpb.proto"
    for file in reversed(files):
        pool.Add(file)
    observe = pool.FindServiceByName("v3electionpb.Election").methods_by_name["Observe"]
    assert observe.server_streaming
    assert "leader" in pool.FindMessageTypeByName("v3electionpb.ResignRequest").fields_by_name


async def test_every_service_that_is_listed_can_be_looked_up():
    [listed] = await ask(Request(list_services=""))
    names = [one.name for one in listed.list_services_response.service]
    answers = await ask(*(Request(file_containing_symbol=name) for name in names))
    for name, answer in zip(names, answers, strict=True):
        pool = descriptor_pool.DescriptorPool()
        for data in reversed(answer.file_descriptor_response.file_descriptor_proto):
            pool.AddSerializedFile(data)
        methods = pool.FindServiceByName(name).methods
        assert all(method.input_type.full_name for method in methods)


async def test_methods_and_fields_are_symbols_too():
    symbols = ("etcdserverpb.KV.Put", "etcdserverpb.PutRequest.key", "etcdserverpb.KV")
    found = await ask(*(Request(file_containing_symbol=symbol) for symbol in symbols))
    files = [list(answer.file_descriptor_response.file_descriptor_proto) for answer in found]
    assert files[0] == files[1] == files[2] != []


@pytest.mark.parametrize(
    ("request_", "status"),
    [
        (Request(file_containing_symbol="no.such"), Status.NOT_FOUND),
        (Request(file_containing_symbol="etcdserverpb.KV.Such"), Status.NOT_FOUND),
        (Request(file_containing_symbol=""), Status.NOT_FOUND),
        (Request(file_by_filename="no.proto"), Status.NOT_FOUND),
        (Request(all_extension_numbers_of_type="no.such"), Status.NOT_FOUND),
        (Request(), Status.INVALID_ARGUMENT),
    ],
)
async def test_an_unknown_symbol_gets_an_error_response(request_: Request, status: Status):
    answers = await ask(request_, Request(file_by_filename="mvccpb.proto"))
    assert answers[0].error_response.error_code == status
    assert len(answers[1].file_descriptor_response.file_descriptor_proto) == 1
