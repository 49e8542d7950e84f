"""Distributed tracing: exports a span for each sampled call over OTLP, with OpenTelemetry's SDK.

Imported only with `--enable-distributed-tracing`; it needs the extra `trioetcd[tracing]`.  A span
is created when its call has finished, with a child span for each stage whose time is known.  The
SDK's own thread sends them, and drops them if the collector cannot keep up.
Source: etcd server/embed/config_tracing.go; otelgrpc (names and attributes of spans).
"""

import logging
from collections.abc import Callable
from functools import partial

import trio
from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.grpc.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from opentelemetry.sdk.trace.sampling import ParentBasedTraceIdRatio
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from trioetcd.actors.kernel.executor import AbandoningExecutor
from trioetcd.server.api.observe.interceptors import Ended
from trioetcd.server.api.observe.request_times import RequestTimes
from trioetcd.wire.errors import Status
from trioetcd.wire.grpc.metadata import first
from trioetcd.wire.grpc.server.service import Context, Method
from trioetcd.wire.support.log import Log

EXPORT_SECONDS = 3  # for one export; before 1.35, the SDK repeats a failed one for a minute
STOP_SECONDS = EXPORT_SECONDS + 1  # that a stopping member waits for the last export
QUEUED_SPANS = 2048  # unsent; the SDK's default
_FAILED = "distributed tracing failed"
_HEADERS = ("traceparent", "tracestate")  # W3C Trace Context
_SERVER_FAULTS = {  # other statuses are the client's fault, and leave the span's status unset
    *(Status.UNKNOWN, Status.DEADLINE_EXCEEDED, Status.UNIMPLEMENTED),
    *(Status.INTERNAL, Status.UNAVAILABLE, Status.DATA_LOSS),
}


class Tracing:
    """An `Observer` that turns calls into spans.  `run` must run while calls are served."""

    is_full = False

    def __init__(
        self,
        times: RequestTimes,
        unix_seconds: Callable[[], float],
        *,
        address: str,
        service_name: str,
        instance_id: str,
        sampling_ratio: float,
    ) -> None:
        """`sampling_ratio` applies to calls without a trace; others follow the caller's choice."""
        self._times = times
        self._unix_seconds = unix_seconds
        self._address = address
        self._starts_traces = sampling_ratio > 0
        service = {"service.name": service_name, "service.instance.id": instance_id}
        self._provider = TracerProvider(
            ParentBasedTraceIdRatio(sampling_ratio),
            Resource.create({name: value for name, value in service.items() if value}),
            shutdown_on_exit=False,
        )
        self._tracer = self._provider.get_tracer("trioetcd")
        self._extract = TraceContextTextMapPropagator().extract

    async def run(
        self, log: Log, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Export spans until cancelled, and then the remaining ones."""
        exporter = OTLPSpanExporter(self._address, insecure=True, timeout=EXPORT_SECONDS)
        self._provider.add_span_processor(
            BatchSpanProcessor(exporter, QUEUED_SPANS, max_export_batch_size=QUEUED_SPANS)
        )
        sdk_log, handler = logging.getLogger("opentelemetry"), _LogHandler(log)
        sdk_log.addHandler(handler)
        log.info("distributed tracing enabled", address=self._address)
        task_status.started()
        try:
            await trio.sleep_forever()
        finally:
            with trio.move_on_after(STOP_SECONDS, shield=True) as waiting:
                await AbandoningExecutor(1).run(self._provider.shutdown)
            sdk_log.removeHandler(handler)
            if waiting.cancelled_caught:
                log.warning(_FAILED, error=f"{self._address} did not take the last spans in time")

    def ended(self, call: Ended) -> None:
        metadata, method = call.context.metadata, call.method
        if "traceparent" not in metadata and not self._starts_traces:
            return
        headers = {name: first(metadata, name) or "" for name in _HEADERS}
        end, responding = self._unix_seconds(), self._times.responding
        stages = {} if responding is None else responding.durations(trio.current_time())
        span = self._tracer.start_span(
            method.path.removeprefix("/"),
            self._extract(headers),
            trace.SpanKind.SERVER,
            {
                "rpc.system": "grpc",
                "rpc.service": method.service,
                "rpc.method": method.name,
                "rpc.grpc.status_code": int(call.status),
            },
            start_time=_nanoseconds(end - max(call.seconds, sum(stages.values()))),
        )
        if not span.is_recording():
            return
        if call.status in _SERVER_FAULTS:
            span.set_status(trace.StatusCode.ERROR, call.error)
        self._add_stages(span, stages, end)
        span.end(_nanoseconds(end))

    def _add_stages(self, span: trace.Span, stages: dict[str, float], end: float) -> None:
        """Add a child span for each stage.  They follow each other, and the last ends at `end`."""
        parent, start = trace.set_span_in_context(span), end - sum(stages.values())
        for name, seconds in stages.items():
            child = self._tracer.start_span(name, parent, start_time=_nanoseconds(start))
            start += seconds
            child.end(_nanoseconds(min(start, end)))

    def caller(self, context: Context) -> str:
        return ""

    def received(self, method: Method, context: Context, message: bytes) -> None:
        pass

    async def wait_for_capacity(self) -> None:
        pass


def _nanoseconds(seconds: float) -> int:
    return round(seconds * 1e9)


class _LogHandler(logging.Handler):
    """Passes the SDK's warnings from its thread to the member's log."""

    def __init__(self, log: Log) -> None:
        super().__init__(logging.WARNING)
        self._log = log
        self._token = trio.lowlevel.current_trio_token()

    def emit(self, record: logging.LogRecord) -> None:
        warn = partial(self._log.warning, _FAILED, error=record.getMessage())
        self._token.run_sync_soon(warn)
