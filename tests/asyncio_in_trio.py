"""trio-asyncio, for the tests that need it; release 0.16 cannot be imported on Python 3.14."""

import pytest

try:
    import trio_asyncio
except AttributeError:  # of a part of asyncio that is gone
    trio_asyncio = None


def needed():
    """The package.  Skips the test where there is none."""
    if trio_asyncio is None:
        pytest.skip("trio-asyncio does not support this Python")
    return trio_asyncio
