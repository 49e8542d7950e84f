"""What happens to a test when the machine lacks something that the test needs."""

import os
import shutil
import sys
from importlib import import_module
from types import ModuleType
from typing import NoReturn

import pytest


def missing(what: str) -> NoReturn:
    """Skip the test. In CI the test fails instead, so that none drops out unnoticed."""
    __tracebackhide__ = True  # pytest reports the caller's location
    if os.environ.get("CI"):
        pytest.fail(f"CI needs {what}", pytrace=False)
    pytest.skip(f"needs {what}", allow_module_level=True)


def require_program(name: str) -> str:
    """Return the path of a program in PATH or next to Python, or end the test with `missing`."""
    __tracebackhide__ = True
    folders = os.pathsep.join([*os.get_exec_path(), os.path.dirname(sys.executable)])
    return shutil.which(name, path=folders) or missing(f"the program {name}")


def require_module(name: str) -> ModuleType:
    """Import a module of an optional dependency, or end the test with `missing`."""
    __tracebackhide__ = True
    try:
        return import_module(name)
    except ModuleNotFoundError as error:
        missing(f"the Python package {error.name}")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call():
    """Let a test skip from inside a nursery, which wraps every exception into a group."""
    try:
        return (yield)
    except BaseExceptionGroup as group:
        skip, others = group.split(pytest.skip.Exception)
        if others:
            raise
        while isinstance(skip, BaseExceptionGroup):
            skip = skip.exceptions[0]
        raise skip from None
