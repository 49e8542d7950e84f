"""Prints what trioetcd changes in the global state of a process: global_state.py CLIENT URL.

Without a URL it uses an embedded member.  The result has the differences after the import, while
the client is open, and after it has been closed.
"""

import _signal
import asyncio
import atexit
import builtins
import contextvars
import dataclasses
import gc
import json
import logging
import os
import re
import signal
import socket
import sys
import threading
import warnings

import h2.connection
import hpack
import trio

kind, url = sys.argv[1:]
Config = dataclasses.make_dataclass("Config", [])
registered = []  # Python has no way to list the handlers of forks and of the exit, or audit hooks
differences = {}


def record_calls(module, name, label):
    def register(*arguments, **named):
        if sys._getframe(1).f_globals["__name__"].startswith("trioetcd"):
            registered.append(label)
        return original(*arguments, **named)

    original = getattr(module, name)
    setattr(module, name, register)


def loggers():
    for logger in logging.root, *logging.root.manager.loggerDict.values():
        if isinstance(logger, logging.Logger):
            plain = vars(logging.Logger(logger.name))
            if type(logger) not in (logging.Logger, logging.RootLogger):
                yield f"logger {logger.name}: class", type(logger)
            for name, value in vars(logger).items():
                if name not in ("parent", "manager", "_cache") and value != plain.get(name):
                    yield f"logger {logger.name}: {name}", repr(value)


def functions():
    """Whatever a patch could replace.  That includes hooks, such as `sys.excepthook`."""
    modules = asyncio, builtins, logging, os, signal, socket, sys, threading, trio, warnings
    classes = logging.Logger, logging.Handler, threading.Thread, socket.socket, hpack.Encoder
    for owner in *modules, *classes, hpack.Decoder, h2.connection.H2Connection:
        for name, value in vars(owner).items():
            if callable(value):
                yield f"{owner.__name__}.{name}", value


def state():
    variables = contextvars.copy_context().items()  # an empty value is as good as none
    return {
        **dict(loggers()),
        **dict(functions()),
        **dict.fromkeys(registered, True),
        **{f"signal {one.name}": _signal.getsignal(one) for one in signal.Signals},
        **{f"context variable {one.name}": it for one, it in variables if it},
        **{"thread " + re.sub(r" \d+$", "", one.name): True for one in threading.enumerate()},
        "logging": (logging.root.manager.disable, logging.getLoggerClass(), logging.lastResort),
        "warning filters": list(warnings.filters),
        "tracing": (sys.gettrace(), sys.getprofile(), threading.gettrace(), threading.getprofile()),
        "async generator hooks": tuple(sys.get_asyncgen_hooks()),
        "import hooks": (list(sys.meta_path), list(sys.path_hooks), list(sys.path)),
        "collector": (gc.isenabled(), gc.get_threshold(), list(gc.callbacks)),
        "interpreter": (sys.getswitchinterval(), sys.getrecursionlimit(), gc.get_freeze_count()),
        "streams": (sys.stdin, sys.stdout, sys.stderr),
        "environment": (dict(os.environ), os.getcwd(), socket.getdefaulttimeout()),
    }


def compare(moment, before):
    now = state()
    differences[moment] = sorted(one for one in {*now, *before} if now.get(one) != before.get(one))


async def use_async(library):
    async def use(client):
        async with client.lock("lock"), client.presence("here"), client.settings("c/", Config):
            await client.queue("jobs").put_many(iter("a"))
            async with client.queue("jobs").take():
                compare("open", before)

    before = state()  # with what the event loop has changed
    if url:
        async with library.open_client(url) as client:
            await use(client)
    else:
        async with library.open_node() as node, node.client() as client:
            await use(client)
    await (trio if kind == "trio" else asyncio).sleep(0)
    compare("closed", before)


def use_blocking(library):
    def use(client):
        with client.lock("lock"), client.presence("here"), client.settings("c/", Config):
            client.queue("jobs").put_many(iter("a"))
            with client.queue("jobs").take():
                compare("open", before)

    before = state()
    if url:
        with library.open_client(url) as client:
            use(client)
    else:
        with library.open_node() as node, node.client() as client:
            use(client)
    compare("closed", before)


signal.signal(signal.SIGTERM, lambda *_: sys.exit())
record_calls(atexit, "register", "exit handlers")
record_calls(sys, "addaudithook", "audit hooks")
if hasattr(os, "register_at_fork"):
    record_calls(os, "register_at_fork", "fork handlers")
at_first = state()

import trioetcd  # noqa: E402

library = trioetcd if kind == "trio" else getattr(trioetcd, "aio" if kind == "asyncio" else kind)
assert library.open_client
compare("imported", at_first)
if kind == "trio":
    trio.run(use_async, library)
elif kind == "asyncio":
    asyncio.run(use_async(library))
else:
    use_blocking(library)
print(json.dumps(differences))
