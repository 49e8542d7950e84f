"""Server reflection: describes the services and messages to tools such as grpcurl.

Source: grpc/doc/server-reflection.md.  etcd does not offer it.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import cache

from trioetcd.server.api.pipeline.request_parser import parse_streamed
from trioetcd.wire.errors import Status
from trioetcd.wire.grpc.server.service import Registry, ServerStream
from trioetcd.wire.pb import reflectionpb
from trioetcd.wire.pb.descriptors import FILES
from trioetcd.wire.pb.pool import POOL

V1, ALPHA = "grpc.reflection.v1", "grpc.reflection.v1alpha"  # two versions of one protocol
PATHS = tuple(f"/{package}.ServerReflection/ServerReflectionInfo" for package in (V1, ALPHA))
_Response = reflectionpb.ServerReflectionResponse


class ReflectionService:
    def __init__(self, services: Callable[[], Iterable[str]]) -> None:
        """`services`: the full names of all services."""
        self._services = services

    def register(self, registry: Registry) -> None:
        for path in PATHS:
            registry.stream(path, self.info, "bidi_stream")

    async def info(self, stream: ServerStream) -> None:
        """One response for each request, in order."""
        while (message := await stream.receive()) is not None:
            request = parse_streamed(reflectionpb.ServerReflectionRequest, message)
            response = self._respond(request)
            response.valid_host = request.host
            response.original_request.CopyFrom(request)
            await stream.send(response.SerializeToString())

    def _respond(self, request: reflectionpb.ServerReflectionRequest) -> _Response:
        _files()  # so that the pool knows ALPHA
        response = _Response()
        match request.WhichOneof("message_request"):
            case "list_services":
                for name in sorted(self._services()):
                    response.list_services_response.service.add(name=name)
            case "file_by_filename":
                _describe(response, file=request.file_by_filename, asked=request.file_by_filename)
            case "file_containing_symbol":
                symbol = request.file_containing_symbol
                _describe(response, file=_file_of(symbol), asked=symbol)
            case "all_extension_numbers_of_type":
                name = request.all_extension_numbers_of_type
                if _file_of(name) is None:
                    _refuse(response, Status.NOT_FOUND, f"unknown type: {name}")
                else:  # extensions, which proto3 does not have
                    response.all_extension_numbers_response.base_type_name = name
            case "file_containing_extension":
                _refuse(response, Status.NOT_FOUND, "there are no extensions")
            case _:
                _refuse(response, Status.INVALID_ARGUMENT, "no question")
        return response


def _describe(response: _Response, *, file: str | None, asked: str) -> None:
    """Respond with a file, followed by those that it imports; an error names what was `asked`."""
    serialized, needs = _files()
    if file is None or file not in serialized:
        _refuse(response, Status.NOT_FOUND, f"not found: {asked}")
        return
    wanted: dict[str, None] = {}

    def gather(one: str) -> None:
        for needed in needs[one]:
            gather(needed)
        wanted[one] = None

    gather(file)
    found = response.file_descriptor_response.file_descriptor_proto
    found.extend(serialized[one] for one in reversed(wanted))


def _file_of(symbol: str) -> str | None:
    """The file that defines a message, an enum, a service, a method or a field."""
    with suppress(KeyError):
        return str(POOL.FindFileContainingSymbol(symbol).name)
    with suppress(KeyError):
        return str(POOL.FindMethodByName(symbol).containing_service.file.name)
    with suppress(KeyError):
        POOL.FindFieldByName(symbol)
        return _file_of(symbol.rpartition(".")[0])
    return None


def _refuse(response: _Response, status: Status, words: str) -> None:
    response.error_response.error_code = int(status)
    response.error_response.error_message = words


def _alpha() -> bytes:
    """The file of `V1` with the names of `ALPHA`, since tools describe this service, too."""
    from google.protobuf import descriptor_pb2  # only this service needs it

    file = descriptor_pb2.FileDescriptorProto()
    POOL.FindFileContainingSymbol(f"{V1}.ServerReflection").CopyToProto(file)
    file.name, file.package = "reflectionalphapb.proto", ALPHA
    for message in file.message_type:
        for field in message.field:
            if field.type_name:
                field.type_name = field.type_name.replace(V1, ALPHA)
    [method] = file.service[0].method
    method.input_type = method.input_type.replace(V1, ALPHA)
    method.output_type = method.output_type.replace(V1, ALPHA)
    return file.SerializeToString()


@cache
def _files() -> tuple[dict[str, bytes], dict[str, list[str]]]:
    """By name: each file as it is sent, and the names of the files that it imports."""
    from google.protobuf import descriptor_pb2

    alpha = _alpha()
    POOL.AddSerializedFile(alpha)
    parsed = [
        (descriptor_pb2.FileDescriptorProto.FromString(data), data) for data in (*FILES, alpha)
    ]
    return (
        {file.name: data for file, data in parsed},
        {file.name: list(file.dependency) for file, _ in parsed},
    )
