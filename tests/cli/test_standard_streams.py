"""Output that its reader takes piece by piece."""

import os
import threading

from trioetcd.cli.standard_streams import write_whole

MUCH = 1 << 20  # bytes; more than a pipe holds


def test_a_stream_without_a_buffer_gets_everything_even_if_it_does_not_wait():
    reading, writing = os.pipe()
    os.set_blocking(writing, False)
    found = bytearray()

    def read() -> None:
        with os.fdopen(reading, "rb") as source:
            found.extend(source.read())

    reader = threading.Thread(target=read)
    reader.start()
    with os.fdopen(writing, "wb", buffering=0) as stream:
        write_whole(stream, bytes(MUCH))  # type: ignore[arg-type]
    reader.join()
    assert len(found) == MUCH
