"""What happens to a test when the machine lacks something that the test needs."""

import os
import shutil
from typing import NoReturn

import pytest


def missing(what: str) -> NoReturn:
    """Skip the test. In CI the test fails instead, so that none drops out unnoticed."""
    if os.environ.get("CI"):
        pytest.fail(f"CI needs {what}", pytrace=False)
    pytest.skip(f"needs {what}", allow_module_level=True)


def require_program(name: str) -> str:
    """Return the path of a program in PATH, or end the test with `missing`."""
    return shutil.which(name) or missing(f"the program {name}")
