"""A Flask site with settings that reload, and a task that only one of its workers runs.

ETCD_URL=http://127.0.0.1:2379 gunicorn --preload --workers 4 \
    --config python:examples.flask_site examples.flask_site:app
"""

import math
import os
import time
from dataclasses import dataclass
from typing import Literal

from flask import Flask

import trioetcd

TTL = int(os.environ.get("LEADER_TTL", "10"))  # seconds until a crashed leader is replaced


@dataclass(frozen=True)
class Config:
    greeting: str = "hello"
    log_level: Literal["DEBUG", "INFO", "WARNING"] = "INFO"  # the key site/config/log_level


app = Flask(__name__)
client = trioetcd.blocking.open_client(os.environ.get("ETCD_URL", "http://127.0.0.1:2379"))
settings = client.settings("site/config/", Config, wait=math.inf, fallback=Config()).start()


@app.get("/")
def index() -> dict[str, object]:
    return {"greeting": settings.current.greeting, "level": app.logger.level, "worker": os.getpid()}


def set_log_level(new: Config) -> None:
    app.logger.setLevel(new.log_level)


def refresh_front_page(leader: trioetcd.blocking.Hold) -> None:
    while not leader.is_lost:
        client.put("site/front-page", f"rendered by {os.getpid()}")
        time.sleep(1)


def post_worker_init(worker: object) -> None:
    """gunicorn calls it in each worker: background work stays with the process that starts it."""
    settings.on_change(set_log_level, with_current=True)
    client.run_as_leader("site/leader", refresh_front_page, value=os.getpid(), ttl=TTL)
