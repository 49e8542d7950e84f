"""Spans of a member, as an OTLP collector receives them."""

import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from tests.client.conftest import CHANNELS
from tests.free_port import free_port
from tests.interop.processes import running
from tests.prerequisites import require_module
from tests.seams import open_node
from tests.server.node.caller import Caller
from tests.wire.ports import LinesLog
from trioetcd.client import Tracing
from trioetcd.server.config.node_settings import NodeSettings, TracingSettings
from trioetcd.wire.pb import etcdserverpb as pb

trace_service_pb2 = require_module("opentelemetry.proto.collector.trace.v1.trace_service_pb2")
trace_service_pb2_grpc = require_module(f"{trace_service_pb2.__name__}_grpc")

TRACE, PARENT = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"


class Collector(trace_service_pb2_grpc.TraceServiceServicer):
    def __init__(self) -> None:
        self.address = f"127.0.0.1:{free_port()}"
        self.spans = []
        self.resource = {}

    def Export(self, request, context):
        for batch in request.resource_spans:
            self.resource = {one.key: one.value.string_value for one in batch.resource.attributes}
            self.spans += [span for scope in batch.scope_spans for span in scope.spans]
        return trace_service_pb2.ExportTraceServiceResponse()


@pytest.fixture
def collector():
    collector, server = Collector(), grpc.server(ThreadPoolExecutor(1))
    trace_service_pb2_grpc.add_TraceServiceServicer_to_server(collector, server)
    server.add_insecure_port(collector.address)
    server.start()
    yield collector
    server.stop(None).wait()


@pytest.mark.realtime
def test_serve_continues_the_callers_trace_with_the_stages_of_a_put(collector, tmp_path):
    flags = [
        "--enable-distributed-tracing",
        f"--distributed-tracing-address={collector.address}",
        "--distributed-tracing-instance-id=infra1",
    ]
    with running("trioetcd", tmp_path, flags) as server:
        with grpc.insecure_channel(server.address) as channel:
            put = channel.unary_unary("/etcdserverpb.KV/Put")
            for parent in (f"00-{TRACE}-{PARENT}-01", f"00-{TRACE}-{PARENT}-00", "garbage", None):
                metadata = [("traceparent", parent)] if parent else []
                put(pb.PutRequest(key=b"a").SerializeToString(), metadata=metadata)
        server.stop()  # which sends the remaining spans
    *stages, call = collector.spans
    assert call.name == "etcdserverpb.KV/Put"
    assert (call.trace_id.hex(), call.parent_span_id.hex()) == (TRACE, PARENT)
    assert call.kind == call.SPAN_KIND_SERVER
    assert {"queue", "fsync", "apply", "send"} <= {stage.name for stage in stages}
    for stage in stages:
        assert stage.parent_span_id == call.span_id
        assert call.start_time_unix_nano <= stage.start_time_unix_nano <= stage.end_time_unix_nano
        assert stage.end_time_unix_nano <= call.end_time_unix_nano
    assert collector.resource["service.name"] == "etcd"
    assert collector.resource["service.instance.id"] == "infra1"


@pytest.mark.slow
async def test_calls_without_a_trace_are_sampled_by_the_rate(collector):
    tracing = TracingSettings(address=collector.address, sampling_ratio=1.0)
    async with open_node(NodeSettings(tracing=tracing)) as node:
        await Caller(node).get(b"a", revision=9)
    [span] = collector.spans
    attributes = {one.key: one.value for one in span.attributes}
    assert (span.name, span.parent_span_id) == ("etcdserverpb.KV/Range", b"")
    assert attributes["rpc.grpc.status_code"].int_value == grpc.StatusCode.OUT_OF_RANGE.value[0]


@pytest.mark.slow
@pytest.mark.parametrize("channel", CHANNELS)
async def test_a_members_spans_join_the_trace_of_our_client(collector, channel):
    provider = require_module("opentelemetry.sdk.trace").TracerProvider(shutdown_on_exit=False)
    settings = NodeSettings(tracing=TracingSettings(address=collector.address))
    async with open_node(settings) as node, channel(node, tracing=Tracing(provider)) as client:
        with provider.get_tracer("test").start_as_current_span("request") as request:
            async with client.watch("a"):
                pass
            await client.put("a", "")
    assert {"etcdserverpb.KV/Put", "etcdserverpb.Watch/Watch"} <= {s.name for s in collector.spans}
    assert {int.from_bytes(span.trace_id) for span in collector.spans} == {request.context.trace_id}


@pytest.mark.slow
async def test_an_export_that_never_ends_does_not_hold_up_a_stop(monkeypatch):
    tracing = require_module("trioetcd.server.api.observe.tracing")
    has_stopped, has_returned = threading.Event(), threading.Event()

    def export(*_):
        has_stopped.wait(30)
        has_returned.set()

    monkeypatch.setattr(tracing.OTLPSpanExporter, "export", export)
    monkeypatch.setattr(tracing, "STOP_SECONDS", 0.05)
    settings = TracingSettings(address=f"127.0.0.1:{free_port()}", sampling_ratio=1.0)
    async with open_node(NodeSettings(tracing=settings), log=(log := LinesLog())) as node:
        await Caller(node).put(b"a")
    assert not has_returned.is_set()
    has_stopped.set()
    assert "last spans" in str(log.errors_of("distributed tracing failed"))


async def test_without_the_extra_a_member_serves_and_names_the_remedy(monkeypatch):
    monkeypatch.setitem(sys.modules, "trioetcd.server.api.observe.tracing", None)
    log = LinesLog()
    async with open_node(NodeSettings(tracing=TracingSettings()), log=log) as node:
        assert (await Caller(node).put(b"a")).header.revision == 2
    assert "opentelemetry-sdk>=" in str(log.lines)


@pytest.mark.slow
def test_opentelemetry_is_not_imported_when_tracing_is_off():
    check = "import sys, trioetcd.cli.serve.main; sys.exit('opentelemetry' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", check]).returncode == 0
