"""A web application whose servers know of each other.

ADDRESS=127.0.0.1:8000 uvicorn examples.service_registry:app --port 8000 &
ADDRESS=127.0.0.1:8001 uvicorn examples.service_registry:app --port 8001 &
curl http://127.0.0.1:8000/servers
"""

import math
import os
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse
from starlette.routing import Route

from trioetcd import aio
from trioetcd.client import Cache

URL = os.environ.get("ETCD", "http://127.0.0.1:2379")
ADDRESS = os.environ.get("ADDRESS", "127.0.0.1:8000")
TTL = 10  # seconds for which a server that is lost stays listed


@asynccontextmanager
async def lifespan(_: Starlette) -> AsyncGenerator[dict[str, Cache]]:
    async with (
        aio.open_client(URL) as client,
        client.presence(f"servers/{ADDRESS}", ADDRESS, ttl=TTL, wait=math.inf),
        client.cache("servers/", wait=math.inf) as servers,
    ):
        yield {"servers": servers}


async def list_servers(request: Request) -> JSONResponse:
    return JSONResponse([server.text for server in request.state.servers])


app = Starlette(routes=[Route("/servers", list_servers)], lifespan=lifespan)
