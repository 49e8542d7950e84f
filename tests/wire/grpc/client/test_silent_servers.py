"""Connections whose server has fallen silent, which pings find out."""

import pytest
import trio
import trio.testing

from tests.wire.grpc.client.scripted import METHOD, Clock, failure, scene
from trioetcd.wire.grpc.client.errors import Unavailable
from trioetcd.wire.grpc.client.keepalive import SILENCE_SECONDS, ClientKeepAlive
from trioetcd.wire.grpc.framing import frame
from trioetcd.wire.http2.frames import Code
from trioetcd.wire.http2.limits import KeepAlive, PingMonitor

# -- Keep-alive


async def test_a_dead_server_is_noticed(autojump_clock: Clock):
    async with scene(keep_alive=ClientKeepAlive(interval=10, timeout=3)) as play:
        play.ask()
        server = await play.server.accept()
        await server.answer(await server.request(), b"")
        await play.settled()
        asked = play.ask()  # and this it does not hear
        await trio.sleep(SILENCE_SECONDS + 2.9)
        assert not asked.is_over
        await trio.sleep(0.2)
        error = failure(asked)
        assert str(error) == "keepalive ping failed to receive ACK within timeout"
        assert error.maybe_sent


async def test_a_dead_server_is_noticed_also_with_short_timeouts(autojump_clock: Clock):
    async with scene(keep_alive=ClientKeepAlive(interval=10, timeout=3)) as play:
        asked = play.ask()
        server = await play.server.accept()
        await server.answer(await server.request(), b"")
        await play.settled()
        for _ in range(7):
            asked = play.ask()
            await trio.sleep(0.4)
            asked.scope.cancel()
            await trio.sleep(0.2)
        asked = play.ask()
        await play.settled()
        assert len(play.server.conversations) == 1
        assert (await play.server.accept()) is not server  # the next call has a new connection


async def test_a_silent_server_is_not_ready_until_it_sends_again(autojump_clock: Clock):
    async with scene(keep_alive=ClientKeepAlive(interval=10, timeout=3)) as play:
        play.ask()
        server = await play.server.accept()
        await server.answer(await server.request(), b"")
        await play.settled()
        assert play.channel.is_ready
        asked = play.ask()
        await trio.sleep(SILENCE_SECONDS + 1)
        assert not play.channel.is_ready
        asked.scope.cancel()
        await trio.sleep(1)
        assert not play.channel.is_ready  # nothing has shown that it is alive
        play.nursery.start_soon(server.listen)
        await trio.sleep(10)
        assert server.pings == 1
        assert play.channel.is_ready


async def test_a_living_server_is_kept(autojump_clock: Clock):
    async with scene(keep_alive=ClientKeepAlive(interval=10, timeout=3)) as play:
        asked = play.ask()
        server = await play.server.accept()
        request = await server.request()
        play.nursery.start_soon(server.listen)
        await trio.sleep(101.5)  # not while a ping is being answered
        assert 7 <= server.pings <= 11
        await server.answer(request, b"late")
        await play.settled()
        assert asked.result == b"late"


async def test_a_server_that_stops_in_a_long_response_is_noticed(autojump_clock: Clock):
    """While other things come, an answer to the ping may be behind them; then nothing comes."""
    async with scene(keep_alive=ClientKeepAlive(interval=10, timeout=3)) as play:
        asked = play.ask()
        server = await play.server.accept()
        request = await server.request()
        await server.begin(request)
        server.h2.send_data(request.stream_id, frame(bytes(1000))[:100])
        for _ in range(20):
            await trio.sleep(1)
            server.h2.send_data(request.stream_id, b"more")
            await server.flush()
        assert not asked.is_over
        await trio.sleep(3.1)
        assert failure(asked).maybe_sent


@pytest.mark.parametrize("quiet", [0.0, 0.5, 3.0, 30.0])
async def test_data_shortly_before_a_servers_death_does_not_hide_it(
    quiet: float, autojump_clock: Clock
):
    """A call waits, another is answered, and then the server hangs."""
    async with scene(keep_alive=ClientKeepAlive(interval=10, timeout=3)) as play:
        waits = play.ask()
        server = await play.server.accept()
        await server.request()
        other = play.ask()
        request = await server.request()
        with trio.move_on_after(quiet):
            await server.listen()
        await server.answer(request, b"")
        await play.settled()
        assert other.is_over
        await trio.sleep(SILENCE_SECONDS + 2.9)
        assert not waits.is_over
        await trio.sleep(0.2)
        assert failure(waits).maybe_sent


@pytest.mark.parametrize("quiet", [0.0, 0.5, 3.0, 30.0])
@pytest.mark.parametrize("asks", [False, True])
async def test_a_stream_ends_soon_after_its_server(asks: bool, quiet: float, autojump_clock: Clock):
    """The last that was heard is a message of the stream; or a message was sent in vain."""
    async with scene(keep_alive=ClientKeepAlive(interval=10, timeout=3)) as play:
        play.nursery.start_soon(play.channel.connected)
        server = await play.server.accept()
        async with play.channel.stream(METHOD) as stream:
            request = await server.begun()
            await server.begin(request)
            await server.send(request, b"first")
            await stream.receive()
            with trio.move_on_after(quiet):
                await server.listen()
            if asks:
                await stream.send(b"question")
            else:
                await server.send(request, b"last")
                await stream.receive()
            began = trio.current_time()
            with pytest.raises(Unavailable):
                await stream.receive()
            assert trio.current_time() - began == pytest.approx(SILENCE_SECONDS + 3)


async def test_unread_data_keeps_a_server_from_being_considered_dead(autojump_clock: Clock):
    """The program is busy for longer than a ping may take, and its answer is there by then."""
    async with scene(keep_alive=ClientKeepAlive(interval=10, timeout=3)) as play:
        asked = play.ask()
        server = await play.server.accept()
        request = await server.request()
        await server.until(lambda: server.pings)
        autojump_clock.jump(4)
        await server.answer(request, b"late")
        await play.settled()
        assert asked.result == b"late"


@pytest.mark.slow
async def test_no_server_finds_the_pings_too_many(autojump_clock: Clock):
    """It takes long over every call, and may have been pinged just before each."""
    policy, long = KeepAlive(), 1000.0
    async with scene(keep_alive=ClientKeepAlive(interval=10, timeout=5)) as play:
        play.ask()
        server = await play.server.accept()
        play.nursery.start_soon(server.listen)
        while trio.current_time() < long:
            asked = play.ask()
            await trio.sleep(7)
            asked.scope.cancel()
            await trio.sleep(0.5)
        pings = PingMonitor(policy, 0)
        for moment in server.pinged_at:
            pings.check_client_pings(1, moment, has_streams=True)
        assert len(server.pinged_at) >= long / 11


@pytest.mark.slow
@pytest.mark.parametrize("news", [0.7, 1.3, 4.0, 9.0, 50.0])
async def test_no_server_finds_the_pings_of_a_stream_too_many(news: float, autojump_clock: Clock):
    """Some of its messages are answered, seconds later; pings are free only after an answer."""
    pings, judged = PingMonitor(KeepAlive(), 0), 0
    async with scene(keep_alive=ClientKeepAlive(interval=6, timeout=5)) as play:
        play.nursery.start_soon(play.channel.connected)
        server = await play.server.accept()
        async with play.channel.stream(METHOD) as stream:
            request = await server.begun()
            await server.begin(request)
            play.nursery.start_soon(server.listen)
            while trio.current_time() < 500:
                await stream.send(b"question")
                await trio.sleep(news)
                for moment in server.pinged_at[judged:]:
                    pings.check_client_pings(1, moment, has_streams=True)
                judged = server.pings
                if judged % 3 == 0:
                    await server.send(request, b"answer")
                    await stream.receive()
                    pings.sent()
        assert judged >= 500 / 11


@pytest.mark.parametrize(("without_calls", "pings"), [(False, 0), (True, 9)])
async def test_a_connection_without_calls_is_pinged_only_if_wanted(
    without_calls: bool, pings: int, autojump_clock: Clock
):
    policy = ClientKeepAlive(interval=10, timeout=3, without_calls=without_calls)
    async with scene(keep_alive=policy) as play:
        play.ask()
        server = await play.server.accept()
        await server.answer(await server.request(), b"")
        play.nursery.start_soon(server.listen)
        await trio.sleep(95)
        assert server.pings == pings


async def test_silence_counts_from_the_call_that_ends_idleness(autojump_clock: Clock):
    async with scene(keep_alive=ClientKeepAlive(interval=10, timeout=3)) as play:
        play.ask()
        server = await play.server.accept()
        await server.answer(await server.request(), b"")
        play.nursery.start_soon(server.listen)
        await trio.sleep(1000)
        play.ask()
        for seconds, pings in ((SILENCE_SECONDS - 0.1, 0), (0.2, 1), (9.8, 1), (0.2, 2)):
            await trio.sleep(seconds)
            assert server.pings == pings


async def test_a_server_that_finds_pings_too_many_gets_half_as_many(autojump_clock: Clock):
    policy = ClientKeepAlive(interval=10, timeout=3, without_calls=True)
    async with scene(keep_alive=policy) as play:
        play.ask()
        old = await play.server.accept()
        await old.answer(await old.request(), b"")
        await old.say_goodbye(1, Code.ENHANCE_YOUR_CALM, b"too_many_pings")
        await old.listen()
        play.ask()
        new = await play.server.accept()
        await new.answer(await new.request(), b"")
        play.nursery.start_soon(new.listen)
        await trio.sleep(95)
        assert 3 <= new.pings <= 4
