"""Direct socket I/O."""

import socket

import pytest

from trioetcd.wire.net.streams import SHORT_BYTES, read_in_parts


@pytest.mark.parametrize("size", [1, SHORT_BYTES - 1, SHORT_BYTES, SHORT_BYTES + 1, 20_000])
@pytest.mark.parametrize("limit", [100, SHORT_BYTES, 65536])
def test_reading_in_parts_returns_what_one_read_would(size: int, limit: int):
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.setblocking(False)
        theirs.sendall(b"x" * size)
        assert len(read_in_parts(ours.fileno(), limit)) == min(size, limit)
        if size <= limit:
            with pytest.raises(BlockingIOError):
                read_in_parts(ours.fileno(), limit)
        theirs.close()
        rest = max(size - limit, 0)
        assert sum(iter(lambda: len(read_in_parts(ours.fileno(), limit)), 0)) == rest
