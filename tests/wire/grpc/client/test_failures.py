"""The meaning of every gRPC status, HTTP status, reset code and socket error."""

import errno
import os
import random

import pytest
import trio

from trioetcd import errors
from trioetcd.client.errors import fate_of_write
from trioetcd.wire.errors import BY_TEXT, Status
from trioetcd.wire.grpc.client.channel import open_channel
from trioetcd.wire.grpc.client.failures import (
    Failure,
    Fate,
    classify,
    from_http_status,
    from_status,
    reset_error,
)
from trioetcd.wire.http2.frames import Code, Type, frame
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.net.network import parse_url

UNDELIVERED = Failure(Fate.UNSEEN, blames_endpoint=True, is_transient=True)
INTERRUPTED = Failure(Fate.UNKNOWN, blames_endpoint=True, is_transient=True)
UNFINISHED = Failure(Fate.UNKNOWN, is_transient=True)
NOT_HERE = Failure(Fate.REFUSED, blames_endpoint=True, is_transient=True)
NOT_NOW = Failure(Fate.REFUSED, is_transient=True)
NEVER_HERE = Failure(Fate.REFUSED, blames_endpoint=True)
REFUSED = Failure(Fate.REFUSED)


def check(error: errors.EtcdError, expected: Failure) -> None:
    """Check the meaning, and that the classes which programs catch agree with it."""
    assert classify(error) == expected, error
    assert expected.may_repeat(is_write=True) == (expected in (UNDELIVERED, NOT_HERE))
    assert expected.may_repeat(is_write=False) == (expected in (UNDELIVERED, NOT_HERE, INTERRUPTED))
    assert isinstance(error, errors.NoAnswer) == expected.is_transient, error
    kinds = {Fate.UNSEEN: errors.NotApplied, Fate.UNKNOWN: errors.MaybeApplied}
    assert type(fate_of_write(error)) is kinds.get(expected.fate, type(error)), error
    assert classify(fate_of_write(error)).fate is expected.fate, error


def test_every_grpc_status():
    expected = {
        Status.CANCELLED: INTERRUPTED,
        Status.UNAVAILABLE: INTERRUPTED,
        Status.DEADLINE_EXCEEDED: UNFINISHED,
        Status.INTERNAL: UNFINISHED,
        Status.UNKNOWN: Failure(Fate.UNKNOWN),
    }
    for status in set(Status) - {Status.OK}:
        error = from_status(status, "new words")
        check(error, expected.get(status, REFUSED))
        assert (error.status, error.text) == (status, "new words")


@pytest.mark.parametrize("text", ["raft proposal dropped", "raft: stopped"])
def test_a_handover_of_go_is_an_interruption(text):
    check(from_status(Status.UNKNOWN, text), INTERRUPTED)


def test_a_known_text_gives_its_class_and_keeps_what_the_server_has_sent():
    for text, known in BY_TEXT.items():
        for status in (known.status, Status.ABORTED):
            error = from_status(status, text)
            sent = error.__cause__ or error
            assert (type(error), sent.status, sent.text) == (known, status, text)
            assert (sent is error) == ((status, text) == (known.status, known.text))
    error = from_status(Status.RESOURCE_EXHAUSTED, text := f"{errors.QuotaExceeded.START} /a")
    assert (type(error), error.text) == (errors.QuotaExceeded, text)


@pytest.mark.parametrize(
    ("error", "arguments", "status", "cause"),
    [
        (from_http_status, (b"200", b"text/html\xff"), Status.UNKNOWN, "text/html"),
        (from_http_status, (b"400", b""), Status.INTERNAL, "400 (Bad Request)"),
        (from_http_status, (b"401", b""), Status.UNAUTHENTICATED, "401"),
        (from_http_status, (b"403", b""), Status.PERMISSION_DENIED, "403"),
        (from_http_status, (b"404", b""), Status.UNIMPLEMENTED, "404"),
        (from_http_status, (b"502", b"application/grpc"), Status.UNAVAILABLE, "502"),
        (from_http_status, (b"59\xff", b""), Status.UNKNOWN, "59"),
        (reset_error, (7,), Status.UNAVAILABLE, "REFUSED_STREAM"),
        (reset_error, (8,), Status.CANCELLED, "CANCEL"),
        (reset_error, (11,), Status.RESOURCE_EXHAUSTED, "ENHANCE_YOUR_CALM"),
        (reset_error, (12,), Status.PERMISSION_DENIED, "INADEQUATE_SECURITY"),
        (reset_error, (255,), Status.INTERNAL, "255"),
    ],
)
def test_an_error_of_http_has_the_status_that_grpc_specifies(error, arguments, status, cause):
    assert error(*arguments).status is status
    assert cause in error(*arguments).text


def test_every_http_status():
    expected = dict.fromkeys([400, 408, 429, 499, *range(500, 600)], INTERRUPTED)
    expected |= dict.fromkeys([401, 403, 404], NEVER_HERE)
    for code in range(100, 600):
        error = from_http_status(b"%d" % code, b"text/html")
        assert isinstance(error, errors.NotGRPC)
        check(error, expected.get(code, Failure(Fate.UNKNOWN, blames_endpoint=True)))
    assert from_http_status(b"200", b"application/grpc+proto") is None


def test_every_reset_code():
    for code in [*Code, 255]:
        check(reset_error(code), UNDELIVERED if code == Code.REFUSED_STREAM else INTERRUPTED)


class BreakingSocket(trio.abc.Stream):
    """Greets as a server does, and fails a second later."""

    def __init__(self, error: OSError) -> None:
        self._error = error
        self._input = [frame(Type.SETTINGS, 0, 0, b"")]

    async def receive_some(self, max_bytes=None):
        if self._input:
            return self._input.pop()
        await trio.sleep(1)
        raise trio.BrokenResourceError from self._error

    async def send_all(self, data=b""):
        await trio.lowlevel.checkpoint()

    aclose = wait_send_all_might_not_block = send_all


@pytest.mark.quick(1)
@pytest.mark.parametrize("has_connected", [False, True])
async def test_every_socket_error(has_connected, autojump_clock):
    class Network(MemoryNetwork):
        async def connect(self, address):
            error = OSError(number, os.strerror(number))
            if has_connected:
                return BreakingSocket(error)
            raise error

    for number in errno.errorcode:  # noqa: B007
        async with open_channel(Network(), parse_url("http://a:1"), random.Random(1)) as channel:
            with pytest.raises(errors.Unavailable) as raised:
                await channel.unary("/a/b", b"")
        check(raised.value, INTERRUPTED if has_connected else UNDELIVERED)


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (errors.NoLeader(), NOT_HERE),
        (errors.MemberDiskFull(), NOT_HERE),
        (from_status(Status.UNAVAILABLE, "there is no connection available"), NOT_HERE),
        (errors.NotSupportedForLearner(), NEVER_HERE),
        (errors.TooManyRequests(), NOT_NOW),
        (errors.UnhealthyCluster(), NOT_NOW),
        (errors.RequestTimeout(), INTERRUPTED),
        (errors.Stopped(), INTERRUPTED),
        (errors.NoSpace(), REFUSED),
        (errors.LeaseLost(1), REFUSED),
        (errors.CallTimeout(maybe_sent=True), UNFINISHED),
        (errors.CallTimeout(maybe_sent=False), Failure(Fate.UNSEEN, is_transient=True)),
        (errors.ChannelClosed(maybe_sent=True), Failure(Fate.UNKNOWN)),
    ],
)
def test_errors_of_members_and_of_the_client(error, expected):
    assert classify(error) == expected


def test_only_these_responses_of_a_member_allow_a_write_to_be_repeated():
    found = {one.__name__ for one in BY_TEXT.values() if classify(one()).may_repeat(is_write=True)}
    assert found == {
        "NoLeader",
        "MemberDamaged",
        "MemberDiskFull",
        "LogIncomplete",
        "OtherHistory",
        "MemberDiffers",
        "ClusterUnprotected",
    }


def test_a_write_of_a_closed_client_is_not_transient():
    closed = errors.ChannelClosed(maybe_sent=False)
    raised = fate_of_write(closed)
    raised.__cause__ = closed
    assert classify(raised) == Failure(Fate.UNSEEN)
