"""Runs a client or a command with logging at its most verbose.

debug_logging.py CLIENT URL PASSWORD    without a URL, the client has an embedded member
debug_logging.py COMMAND ...            as in `trioetcd COMMAND ...`
"""

import asyncio
import contextlib
import logging
import runpy
import sys

import trio

import trioetcd


async def use(client):
    await client.put("a", "b")
    async with client.lock("lock"):
        await client.auth.change_password("root", password)
    with contextlib.suppress(trioetcd.EtcdError):
        await client.auth.add_user("root", password)


async def main(library):
    if url:
        async with library.open_client(url, **login) as client:
            return await use(client)
    async with library.open_node(settings, listen=["http://127.0.0.1:0"]) as node:
        async with node.client(**login) as client:
            await use(client)
        async with library.open_client(*node.client_urls, **login) as client:
            await use(client)


logging.basicConfig(level=1)
if sys.argv[1] not in ("trio", "asyncio", "blocking"):
    runpy.run_module("trioetcd", run_name="__main__")
kind, url, password = sys.argv[1:]
login = {"user": "root", "password": password}
settings = None if url else trioetcd.NodeSettings(root_password=password, bcrypt_cost=4)
if kind == "trio":
    trio.run(main, trioetcd)
elif kind == "asyncio":
    asyncio.run(main(trioetcd.aio))
else:
    with contextlib.ExitStack() as stack:
        node = None if url else stack.enter_context(trioetcd.blocking.open_node(settings))
        with node.client(**login) if node else trioetcd.blocking.open_client(url, **login) as one:
            one.put("a", "b")
            one.auth.change_password("root", password)
