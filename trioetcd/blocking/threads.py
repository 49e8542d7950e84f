"""Starts the threads on which the blocking client calls the program's callbacks and jobs."""

from collections.abc import Callable
from contextvars import Context
from threading import Thread


def start_thread(name: str, function: Callable[..., object], *arguments: object) -> None:
    """Start a thread outside the caller's blocks, which it may otherwise inherit."""
    Thread(target=Context().run, args=(function, *arguments), name=name, daemon=True).start()
