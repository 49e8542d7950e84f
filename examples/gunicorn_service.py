"""A web service whose workers share typed settings, and run a job once per period between them.

ETCD_URL=http://127.0.0.1:2379 gunicorn --preload --workers 4 \
    --config python:examples.gunicorn_service examples.gunicorn_service:app
"""

import json
import math
import os
from collections.abc import Callable
from dataclasses import dataclass

import trioetcd

EVERY = float(os.environ.get("REPORT_SECONDS", "60"))
MAX_STALENESS = 30  # seconds out of touch, after which a worker reports that it is unhealthy


@dataclass(frozen=True)
class Config:
    greeting: str = "hello"  # trioetcd ctl put service/config/greeting hi
    limit: int = 10


client = trioetcd.blocking.open_client(os.environ.get("ETCD_URL", "http://127.0.0.1:2379"))
# The settings open again in each worker.
settings = client.settings("service/config/", Config, wait=math.inf, fallback=Config()).start()


def app(environ: object, start: Callable[[str, list[tuple[str, str]]], object]) -> list[bytes]:
    current = settings.current  # no request is sent
    status = "200 OK" if settings.staleness < MAX_STALENESS else "503 Service Unavailable"
    start(status, [("Content-Type", "application/json")])
    return [json.dumps({"worker": os.getpid(), **vars(current)}).encode()]


def write_report(run: trioetcd.blocking.Run) -> None:
    client.put(f"service/reports/{run.due:.0f}", os.getpid(), ttl=86400)


def post_worker_init(worker: object) -> None:
    """gunicorn calls it in each worker: a job stays with the process that has started it."""
    client.run_on_schedule("service/report", write_report, every=EVERY, ttl=min(max(EVERY, 2), 10))
