"""A FastAPI service whose three processes share a cron job, a queue and settings, without a server.

export FOUNDERS=a=http://127.0.0.1:7001,b=http://127.0.0.1:7002,c=http://127.0.0.1:7003
NAME=a uvicorn examples.fastapi_cluster:app --port 8001 &  # and b at 8002, c at 8003
curl -X PUT 127.0.0.1:8001/settings --json '{"greeting": "Hi"}'
curl -X POST '127.0.0.1:8002/mails?to=info@example.com'
curl -X POST '127.0.0.1:8002/mails?to=nobody'  # fails three times, and becomes a dead letter
curl 127.0.0.1:8003/mails

Each process embeds a member of the cluster, so do not use uvicorn's `--workers`.  The first startup
waits for all three processes.  After that, the service works while any two of them run.
"""

import asyncio
import logging
import math
import os
import signal
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from typing import Annotated

from fastapi import Depends, FastAPI, HTTPException, Request
from fastapi.responses import JSONResponse
from pydantic import BaseModel

from trioetcd import EtcdError, NoAnswer, NodeSettings, aio, op
from trioetcd.client import Queue, Run, Settings

REPORT_CRON = os.environ.get("REPORT_CRON", "0 3 * * *")
TTL = 5  # seconds after which the work of a killed process passes to another one
log = logging.getLogger(__name__)


class Config(BaseModel, frozen=True):
    greeting: str = "Hello"  # the key config/greeting
    send_seconds: float = 0.1  # how long it takes to send a mail


@dataclass
class Service:
    client: aio.Client
    config: Settings[Config]
    mails: Queue

    async def send_mails(self) -> None:
        while True:
            try:
                async with self.mails.take(ttl=TTL) as job:
                    print("sending", job.text, job.attempt, flush=True)
                    await self.send(job.text)
            except EtcdError as error:
                log.warning("the queue is unavailable: %s", error)
                await asyncio.sleep(1)
            except Exception as error:  # the queue retries the mail, and lets others pass meanwhile
                log.warning("a mail has failed: %r", error)

    async def send(self, address: str) -> None:
        """Pretend to send a mail.  After a crash, the same mail may be sent again."""
        if "@" not in address:
            raise ValueError(f"{address!r} is not an address")
        config = self.config.current
        await asyncio.sleep(config.send_seconds)
        print("sent", address, config.greeting, flush=True)

    async def report(self, run: Run) -> None:
        print("report", run.due, await self.mails.dead_count(), "dead letters", flush=True)


def node_settings() -> NodeSettings:
    name = os.environ["NAME"]
    pairs = (pair.split("=") for pair in os.environ["FOUNDERS"].split(","))
    founders = {founder: (url,) for founder, url in pairs}
    return NodeSettings(name=name, data_dir=f"{name}.etcd", founders=founders, auto_reclaim=True)


@asynccontextmanager
async def open_service() -> AsyncGenerator[Service]:
    async with (
        aio.open_node(node_settings()) as node,
        node.client() as client,
        # An invalid key must not stop the processes, because they are needed to correct it.
        client.settings("config/", Config, wait=math.inf, fallback=Config()) as config,
        asyncio.TaskGroup() as tasks,
    ):
        service = Service(client, config, client.queue("mails", max_attempts=3))
        client.run_on_schedule(
            "report", service.report, cron=REPORT_CRON, timezone="Europe/Berlin", ttl=TTL
        )
        sender = tasks.create_task(service.send_mails())
        yield service
        sender.cancel()


@asynccontextmanager
async def until_shutdown() -> AsyncGenerator[None]:
    """Abandon the block on SIGTERM or Ctrl-C, for which uvicorn only sets a flag during startup."""
    server = getattr(signal.getsignal(signal.SIGTERM), "__self__", None)  # the handler's owner
    limit = asyncio.timeout(None)

    async def poll() -> None:
        while not getattr(server, "should_exit", False):  # noqa: ASYNC110 - there is no event
            await asyncio.sleep(0.1)
        limit.reschedule(0)

    polling = asyncio.create_task(poll())
    try:
        async with limit:
            yield
    except TimeoutError:
        if not limit.expired():
            raise
    finally:
        polling.cancel()


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncGenerator[dict[str, Service]]:
    state: dict[str, Service] = {}
    try:
        async with AsyncExitStack() as stack:
            async with until_shutdown():  # the wait for the other processes has no limit
                state["service"] = await stack.enter_async_context(open_service())
            yield state
    except Exception:
        # uvicorn would keep serving after the member has stopped, for example after its removal.
        signal.raise_signal(signal.SIGTERM)
        raise


async def current_service(request: Request) -> Service:
    service: Service = request.state.service
    return service


type CurrentService = Annotated[Service, Depends(current_service)]
app = FastAPI(lifespan=lifespan)


@app.exception_handler(NoAnswer)
async def unavailable(_: Request, error: NoAnswer) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, status_code=503)


@app.get("/settings")
async def read_settings(service: CurrentService) -> Config:
    return service.config.current


@app.put("/settings")
async def change_settings(service: CurrentService, changes: Config) -> Config:
    given = changes.model_dump(exclude_unset=True)
    puts = [op.put(f"config/{name}", str(value)) for name, value in given.items()]
    written = await service.client.txn(then=puts)
    await service.config.wait_revision(written.revision)
    return service.config.current


@app.post("/mails", status_code=202)
async def add_mail(service: CurrentService, to: str) -> dict[str, str]:
    await service.mails.put(to)
    return {"queued": to}


@app.get("/mails")
async def list_mails(service: CurrentService) -> dict[str, object]:
    letters = await service.mails.dead_letters(limit=100)
    dead = [{"id": one.id, "to": one.text, "error": one.error} for one in letters]
    return {"waiting": await service.mails.length(), "dead": dead}


@app.post("/mails/requeue", status_code=202)
async def requeue_mail(service: CurrentService, letter: str) -> dict[str, str]:
    if not await service.mails.requeue(letter):
        raise HTTPException(404, "there is no dead letter with this id")
    return {"queued": letter}
