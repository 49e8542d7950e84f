"""The option `tracing`, and the hooks through which recipes report their waits and jobs.

The hooks do nothing here.  `spans.py` implements them, and is imported only if tracing is on.
"""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from contextvars import ContextVar
from typing import Any, Literal, NamedTuple

type Scope = AbstractContextManager[object]
type JobSource = Literal["queue", "schedule"]

# True in the client's own tasks, which make no spans: they outlive the span that they inherit.
is_background = ContextVar("is_background", default=False)
# Makes the running job's span current on a thread that has not inherited the job's context.
job_span = ContextVar[Callable[[], Scope]]("job_span", default=nullcontext)


class Tracing(NamedTuple):
    """How a client makes OpenTelemetry spans.  Pass it to `open_client` as `tracing`."""

    # An `opentelemetry.trace.TracerProvider`.  The default is the global one.
    tracer_provider: Any = None
    keys: bool = False  # Whether spans show keys, and the names of locks, queues and schedules.


class Tracer:
    """The tracer of a client without tracing.  A `name` includes the client's namespace."""

    def wait(self, kind: str, name: bytes) -> Scope:
        """Around the wait for a lock.  The calls inside are children of this span."""
        return nullcontext()

    def job_function(self, source: JobSource, name: bytes, function: object) -> Scope:
        """Around a function that the client runs in the background.  It begins a new trace."""
        return nullcontext()

    def outside_spans(self) -> Scope:
        """Around background work without a span, whose calls must not join the program's trace."""
        return nullcontext()

    def job_block(self, source: JobSource, name: bytes) -> Scope:
        """Around a job in the program's block, whose current span stays the program's own."""
        return nullcontext()
