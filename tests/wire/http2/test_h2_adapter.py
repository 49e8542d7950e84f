"""A copy of h2's state after a preface is as good as the original, and independent of it."""

from collections.abc import Mapping

import pytest
from h2.settings import SettingCodes

from tests.wire.hostile.peer import block, raw, rst, settings, window_update
from trioetcd.wire.http2.frames import PREFACE, Flag, Type
from trioetcd.wire.http2.h2_adapter import H2Server
from trioetcd.wire.http2.limits import Limits

ACK = raw(Type.SETTINGS, Flag.ACK, 0)
PREFACES = [[], [settings()], [settings((1, 0), (4, 99), (5, 20_000)), window_update(0, 7), ACK]]


def after(preface: list[bytes]) -> H2Server:
    server = H2Server(Limits(), lambda _: ())
    server.receive_data(PREFACE)
    for frame in preface:
        server.receive_frame(frame, 0)
    server.data_to_send()
    return server


def use(server: H2Server) -> H2Server:
    server.receive_frame(settings((1, 5), (3, 1), (4, 1000)), 0)
    server.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 500})
    server.receive_frame(ACK, 0)
    for stream in (1, 3):
        server.receive_frame(raw(Type.HEADERS, Flag.END_HEADERS, stream, block([])), stream)
        server.receive_frame(raw(Type.DATA, 0, stream, b"data"), stream)
    server.send_headers(1, [(b":status", b"200")])
    server.receive_frame(rst(3), 3)
    server.forget(3)
    return server


def state(value: object) -> object:
    """Return all that can be reached from an object, in a form that can be compared."""
    if callable(value):
        return value.__name__
    if type(value).__module__.startswith(("h2", "trioetcd", "types")):
        own = {name: state(one) for name, one in vars(value).items()}
        return own, dict(value) if isinstance(value, dict) else None
    return {key: state(one) for key, one in value.items()} if isinstance(value, Mapping) else value


@pytest.mark.parametrize("preface", PREFACES)
def test_a_copy_continues_like_the_original_and_leaves_it_unchanged(preface: list[bytes]):
    original = after(preface)
    assert state(use(original.copy(lambda _: ()))) == state(use(after(preface)))
    assert state(original) == state(after(preface))


def test_a_copy_shares_only_numbers_configuration_and_settings():
    original = after([settings()])
    copy = vars(original.copy(lambda _: ()))
    shared = {name for name, one in vars(original).items() if copy[name] is one}
    mutable = {name for name in shared if not isinstance(copy[name], int)}
    assert mutable == {"config", "local_settings", "remote_settings"}


def test_unknown_settings_are_not_stored():
    server = after([settings(*((name, 1) for name in range(100, 200)))])
    assert server.remote_settings == after([settings()]).remote_settings
