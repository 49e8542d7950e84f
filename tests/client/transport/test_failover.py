"""Several servers: calls take turns, and go past those that are gone; what is not known is said."""

import random
from contextlib import AsyncExitStack

import pytest
import trio
import trio.testing

from tests.client.conftest import cut_off
from tests.seams import open_client, open_cluster, open_node
from tests.server.peer.members import Breakable, Door
from tests.wire.ca_files import Authority
from trioetcd.client import (
    LeaseLost,
    MaybeApplied,
    NotApplied,
    Retry,
    get,
    get_prefix,
    key,
    put,
    txn,
)
from trioetcd.client.errors import CallTimeout, fate_of_write
from trioetcd.server.node.embedded_node import INSIDE, serve_clients
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.client.errors import Unavailable
from trioetcd.wire.http2.frames import Type, frame
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.net.network import parse_url
from trioetcd.wire.tls.factory import TLSSettings

EMPTY_SETTINGS = frame(Type.SETTINGS, 0, 0, b"")
PUT, RANGE = b"/etcdserverpb.KV/Put", b"/etcdserverpb.KV/Range"


def asked(node, method: bytes) -> int:
    return node.registry.methods[method].counts.started


@pytest.mark.slow
async def test_calls_take_turns_among_the_servers(autojump_clock):
    async with open_cluster(3) as cluster, cluster.client() as client:
        for number in range(30):
            await client.put(f"k{number}", "x")
        assert [asked(node, PUT) for node in cluster] == [10, 10, 10]


@pytest.mark.slow
@pytest.mark.parametrize(("greeting", "most_lost"), [(b"", 0), (EMPTY_SETTINGS, 7)])
async def test_a_hanging_machine_blocks_no_call(greeting, most_lost, autojump_clock):
    """It takes connections, and says no more than a greeting: one call in 15 s finds that out."""
    network, lost = MemoryNetwork(), 0
    urls = [f"http://{name}:1" for name in ("hangs", "a", "b")]
    async with (
        open_node() as node,
        serve_clients(node, *urls[1:], network=network),
        open_client(*urls, network=network) as client,
        trio.open_nursery() as nursery,
    ):
        [listener] = await network.listen(parse_url(urls[0]))

        async def hang(stream) -> None:
            await stream.send_all(greeting)
            await trio.sleep_forever()

        nursery.start_soon(trio.serve_listeners, hang, [listener])
        for _ in range(100):
            with trio.move_on_after(0.9) as call:
                await client.get("k")
            lost += call.cancelled_caught
            await trio.sleep(0.1)
        nursery.cancel_scope.cancel()
    assert lost <= most_lost


class Freezing(MemoryNetwork):
    """Its servers may stop to read, as by SIGSTOP, or on a machine that has vanished."""

    def __init__(self) -> None:
        super().__init__()
        self._streams: dict[str, list[Breakable]] = {}

    async def listen(self, address):
        streams = self._streams[str(address)] = []
        return [Door(listener, streams) for listener in await super().listen(address)]

    def freeze(self, address: str) -> None:
        for stream in self._streams[address]:
            stream.is_frozen = True


@pytest.mark.slow
async def test_a_frozen_server_blocks_no_call_for_long(autojump_clock):
    """Not those who wait for its answer, nor its watches; and no lease ends for it."""
    network, names = Freezing(), ("a:1", "b:1", "c:1")
    urls = [f"http://{name}" for name in names]
    ended: list[tuple[float, str]] = []

    async def follow(call) -> None:
        try:
            await call
            ended.append((trio.current_time(), ""))
        except MaybeApplied as error:
            ended.append((trio.current_time(), str(error)))

    async with (
        open_node() as node,
        node.client() as direct,
        serve_clients(node, *urls, network=network),
        open_client(*urls, network=network) as client,
        client.lock("l", ttl=10),
        trio.open_nursery() as nursery,
    ):
        for _ in names:
            nursery.start_soon(follow, client.watch("w").once())
        for _ in range(6):
            await client.put("a", "")
            await trio.sleep(1)
        network.freeze(names[0])
        frozen_at = trio.current_time()
        for _ in names:
            nursery.start_soon(follow, client.get("a"))
        await trio.testing.wait_all_tasks_blocked()  # so that each server gets one of the puts
        for _ in names:
            nursery.start_soon(follow, client.put("a", ""))
        await trio.sleep(0.1)
        await direct.put("w", "")
        await trio.sleep(100)
    assert len(ended) == 3 * len(names)
    assert 5 <= max(ended)[0] - frozen_at < 7  # a try takes 5 s
    assert len([why for _, why in ended if why]) == 1  # the put that went there


@pytest.mark.parametrize("count", [1, 3])
async def test_servers_that_all_hang_are_given_up_in_time(count, autojump_clock):
    """As when the network is gone: nothing is refused, and each try takes five seconds."""
    network = MemoryNetwork()
    urls = [f"http://{number}:1" for number in range(count)]
    listening = [await network.listen(parse_url(url)) for url in urls]
    async with open_client(*urls, network=network) as client:
        for call in (client.get("a"), client.put("a", "1")):
            began = trio.current_time()
            with pytest.raises(EtcdError):
                await call
            assert trio.current_time() - began < 17
    del listening


@pytest.mark.slow
async def test_the_death_of_a_leader_is_survived(autojump_clock):
    """Every value is unique, so a put that was repeated would show."""
    done, unknown = [], []
    async with open_cluster(3) as cluster, cluster.client() as client:
        async with client.watch(prefix="k", start_revision=1) as batches:

            async def write() -> None:
                for number in range(200):
                    value = b"%d" % number
                    try:
                        await client.put("k", value)
                        done.append(value)
                    except MaybeApplied:
                        unknown.append(value)
                    await trio.sleep(0.05)

            async with trio.open_nursery() as nursery:
                nursery.start_soon(write)
                await trio.sleep(2)
                await cluster.stop(await cluster.wait_leader())
            last = await client.put("k", "last")
            seen = []
            async for batch in batches:
                seen += [(event.revision, event.value) for event in batch.events]
                if batch.revision == last.revision:
                    break
        values = [value for _, value in seen[:-1]]
        assert len(set(values)) == len(values)
        assert set(done) <= set(values) <= {*done, *unknown}
        assert [revision for revision, _ in seen] == sorted({revision for revision, _ in seen})
        assert seen == [
            (kv.mod_revision, kv.value) for kv in [await at(client, r) for r, _ in seen]
        ]
        assert len(done) > 150


async def at(client, revision: int):
    return await client.get("k", revision=revision)


@pytest.mark.slow
async def test_locks_and_leases_survive_it_too(autojump_clock):
    async with (
        open_cluster(3) as cluster,
        cluster.client() as client,
        client.lock("l", ttl=20) as lock,
        client.leadership("v", "me", ttl=20) as term,
    ):
        await cluster.stop(await cluster.wait_leader())
        await trio.sleep(100)
        assert (await client.time_to_live(lock.lease.id)).remaining > 0
        await term.proclaim("still me")


@pytest.mark.slow
async def test_without_a_majority_a_lock_is_lost_in_time(autojump_clock):
    async def hold(client, cluster) -> None:
        async with client.lock("l", ttl=20):
            began = trio.current_time()
            for node in list(cluster)[:2]:
                await cluster.stop(node)
            try:
                await trio.sleep_forever()
            finally:
                assert trio.current_time() - began < 20

    async with open_cluster(3) as cluster, cluster.client() as client:
        with pytest.raises(LeaseLost):
            await hold(client, cluster)


async def test_a_write_that_no_server_has_seen_is_not_applied(autojump_clock):
    retry = Retry(rounds=3)
    async with open_client("http://nowhere:1", network=MemoryNetwork(), retry=retry) as client:
        with pytest.raises(NotApplied, match="not applied"):
            await client.put("a", "1")
        with pytest.raises(EtcdError) as refused:
            await client.get("a")
        assert not isinstance(refused.value, NotApplied | MaybeApplied)


@pytest.mark.slow
async def test_a_write_that_may_be_applied_is_reported_and_not_repeated(autojump_clock):
    network = MemoryNetwork()
    async with open_cluster(3) as cluster, open_client(INSIDE, network=network) as client:
        first, second, third = cluster
        async with serve_clients(third, INSIDE, network=network):
            await client.put("a", "0")
            await cluster.stop(first)
            await cluster.stop(second)  # from now on a write waits for a majority
            refused = []

            async def put() -> None:
                try:
                    await client.put("a", "1")
                except MaybeApplied as error:
                    refused.append(str(error))

            async with trio.open_nursery() as nursery:
                nursery.start_soon(put)
                await trio.testing.wait_all_tasks_blocked()
                await cluster.stop(third)
    assert len(refused) == 1
    assert "maybe applied" in refused[0]
    assert asked(third, PUT) == 2


async def test_a_transaction_that_only_reads_is_repeated_as_any_read(monkeypatch, autojump_clock):
    async with open_node() as node, node.client() as client:
        await client.put("a", "1")
        link = client._endpoints.channels[0]._connection
        call, lost = link.call, []

        async def unheard(*asked):
            answer = await call(*asked)
            if not lost:
                lost.append(answer)
                raise Unavailable("EOF", maybe_sent=True)
            return answer

        monkeypatch.setattr(link, "call", unheard)
        done = await client.txn([key("a").exists], [get("a"), txn(then=[get_prefix("b")])])
        assert lost
        assert done.results[0].items[0].text == "1"
        lost.clear()
        with pytest.raises(MaybeApplied):
            await client.txn(then=[get("a"), txn(otherwise=[put("b", "1")])])


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["stop", "partition"])
async def test_a_single_renewal_is_repeated_as_any_read(fault, autojump_clock):
    """The member cannot reach its leader, and the renewal waits there when the fault strikes."""
    async with open_cluster(3) as cluster, cluster.client() as client:
        lease = await client.grant_lease(60)
        follower = next(node for node in cluster if node is not cluster.leader)
        ttls = []

        async def renew() -> None:
            ttls.append(await client.keep_alive_once(lease))

        cluster.partition(follower)
        async with trio.open_nursery() as nursery:
            for _ in range(6):
                nursery.start_soon(renew)
            await trio.sleep(0.1)
            assert len(ttls) < 6
            if fault == "stop":
                await cluster.stop(follower)
        assert ttls == [60] * 6


async def test_a_single_renewal_outlasts_a_short_outage_within_its_timeout(autojump_clock):
    async with cut_off() as (direct, client, served), trio.open_nursery() as nursery:
        lease = await direct.grant_lease(60)
        with pytest.raises(CallTimeout) as raised:
            await client.with_timeout(0.2).keep_alive_once(lease)
        assert "refused" in str(raised.value.__cause__)

        async def serve_later() -> None:
            await trio.sleep(0.3)
            async with served():
                await trio.sleep(10)

        nursery.start_soon(serve_later)
        assert await client.keep_alive_once(lease) == 60


async def test_an_unanswered_grant_is_repeated(monkeypatch, autojump_clock):
    """The answer to the grant is lost, and so is the one to the keep-alive that finds out."""
    async with open_node() as node, node.client() as client:
        for method in ("grant_lease", "keep_alive_once"):
            call = getattr(client, method)
            lost = [Unavailable("EOF", maybe_sent=True)]

            async def unheard(*asked, call=call, lost=lost):
                answer = await call(*asked)
                if lost:
                    raise fate_of_write(lost.pop())
                return answer

            monkeypatch.setattr(client, method, unheard)
        async with client.lease(ttl=10) as lease:
            assert await client.leases() == [lease.id]
            await trio.sleep(30)


@pytest.mark.slow
async def test_a_watch_waits_for_servers_as_long_as_it_is_waited_for(autojump_clock):
    async with cut_off() as (direct, client, served), AsyncExitStack() as watching:
        async with served():
            watch = await watching.enter_async_context(client.watch("a"))
        with trio.move_on_after(1000) as waited:  # nobody is there
            await anext(watch)
        assert waited.cancelled_caught
        await direct.put("a", "1")  # missed meanwhile
        async with served():
            await client.put("b", "1")  # at once: it does not fail for what was
            with trio.fail_after(30):
                assert (await anext(watch)).events[0].value == b"1"


@pytest.mark.slow
async def test_a_member_without_a_leader_blocks_no_call(autojump_clock):
    """One that is cut off from the others; here those are a member of their own."""
    network = MemoryNetwork()
    async with (
        open_cluster(3) as cluster,
        open_node() as others,
        serve_clients(cluster[2], "http://a:1", network=network),
        serve_clients(others, "http://b:1", network=network),
        open_client("http://a:1", "http://b:1", network=network) as client,
    ):
        for node in (cluster[0], cluster[1]):
            await cluster.stop(node)
        await trio.sleep(10)
        for _ in range(10):
            with trio.fail_after(1):
                await client.put("a", "1")
            with trio.fail_after(1):
                await client.get("a")


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
async def test_a_write_waits_for_an_election_though_a_removed_member_refuses_it(
    seed: int, autojump_clock
):
    async with open_cluster(4) as cluster:
        await trio.sleep(10)  # a member is removed when the others have been connected for a while
        leader = await cluster.wait_leader()
        removed, *others = [node for node in cluster if node is not leader]
        named = zip(cluster.names, cluster, strict=True)
        urls = [f"http://{name}:2379" for name, node in named if node is not leader]
        network, rng = cluster._network.host("client"), random.Random(seed)
        async with leader.client() as first, open_client(*urls, network=network, rng=rng) as client:
            await first.cluster.remove(removed.member_id)
            await trio.sleep(0.1)
            for node in others:  # as while they elect a leader
                node.parts.raft.status.leader = 0
            await client.put("a", "1")
            assert await first.text("a") == "1"


async def unheard_for(seconds: float, client, monkeypatch) -> None:
    """Reads fail for so long, as if the servers were gone; streams do not."""
    call, until = client._endpoints.call, trio.current_time() + seconds

    async def unheard(*asked, **how):
        if trio.current_time() < until:
            raise Unavailable("connection refused", maybe_sent=False)
        return await call(*asked, **how)

    monkeypatch.setattr(client._endpoints, "call", unheard)


@pytest.mark.slow
async def test_a_watch_lists_again_as_soon_as_it_can(monkeypatch, autojump_clock):
    """The servers have said that events are compacted, and are gone again."""
    async with cut_off() as (direct, client, served), AsyncExitStack() as watching:
        async with served():
            watch = await watching.enter_async_context(client.watch("a", relist=True))
            assert (await anext(watch)).listing.items == ()
        await direct.put("a", "1")
        last = await direct.put("a", "2")
        await direct.compact(last.revision)
        async with served():
            await unheard_for(1000, client, monkeypatch)
            assert (await anext(watch)).listing.items[0].value == b"2"


@pytest.mark.slow
async def test_observing_leaders_waits_through_an_outage(monkeypatch, autojump_clock):
    async with (
        open_node() as node,
        node.client() as client,
        client.observe("v") as leaders,
        client.leadership("v", "me"),
    ):
        await unheard_for(1000, client, monkeypatch)
        assert (await anext(leaders)).value == b"me"


async def test_a_watch_that_is_given_little_time_loses_nothing(monkeypatch, autojump_clock):
    """Time runs out between the request to go on and the server's word that it does."""
    async with cut_off() as (direct, client, served), AsyncExitStack() as watching:
        async with served():
            watch = await watching.enter_async_context(client.watch("a"))
        for number in range(5):
            await direct.put("a", str(number))
        async with served():
            with trio.CancelScope() as scope, monkeypatch.context() as patched:
                open_stream = client._endpoints.open_stream

                async def at_the_last_moment(*asked):
                    stream = await open_stream(*asked)
                    scope.cancel()
                    return stream

                patched.setattr(client._endpoints, "open_stream", at_the_last_moment)
                await anext(watch)
            assert scope.cancelled_caught
            with trio.fail_after(30):
                seen = [(await anext(watch)).events[0].value for _ in range(5)]
    assert seen == [b"0", b"1", b"2", b"3", b"4"]


async def test_a_watch_that_no_server_takes_does_not_begin(autojump_clock):
    retry = Retry(rounds=3)
    async with open_client("http://nowhere:1", network=MemoryNetwork(), retry=retry) as client:
        for revision in (0, 5):
            with pytest.raises(EtcdError), trio.fail_after(30):
                await client.watch("a", start_revision=revision).__aenter__()


@pytest.mark.slow
async def test_a_slow_reader_makes_its_own_watch_wait_and_no_other(autojump_clock):
    value, count = bytes(100_000), 300  # 30 MB
    async with (
        open_node() as node,
        node.client() as writer,
        node.client() as client,
        client.watch(prefix="k") as slow,
        client.watch(prefix="k") as quick,
    ):
        taken = 0
        for number in range(count):
            await writer.put(f"k{number}", value)
            taken += len((await anext(quick)).events)
        assert taken == count
        stream = slow._stream
        assert stream is not None
        kept = sum(len(message) for message, _ in stream._messages)
        assert 0 < kept < 2_000_000  # its window, and no more
        with trio.fail_after(60):
            seen = [event.key for _ in range(count) for event in (await anext(slow)).events]
        assert seen == [b"k%d" % number for number in range(count)]


@pytest.mark.slow
async def test_the_deadline_is_sent_to_the_server(autojump_clock):
    async with open_cluster(3) as cluster, cluster.client() as client:
        await client.put("a", "1")
        for node in list(cluster)[:2]:
            await cluster.stop(node)  # the last one waits for a majority
        began = trio.current_time()
        with pytest.raises(trio.TooSlowError), trio.fail_after(3):
            await client.put("a", "2")
        assert trio.current_time() - began == pytest.approx(3, abs=0.1)


@pytest.fixture
def authority(tmp_path):
    return Authority(tmp_path)


@pytest.mark.slow
async def test_mutual_tls_authenticates_both_sides(authority):
    server = authority.issue("server")
    client_pair = authority.issue("client", common_name="me")
    tls = TLSSettings(
        cert_file=server.cert_file,
        key_file=server.key_file,
        trusted_ca_file=authority.ca_file,
        client_cert_auth=True,
    )
    known = TLSSettings(
        trusted_ca_file=authority.ca_file,
        client_cert_file=client_pair.cert_file,
        client_key_file=client_pair.key_file,
    )
    stranger = TLSSettings(trusted_ca_file=authority.ca_file)
    async with open_node(listen=["https://127.0.0.1:0"], tls=tls) as node:
        async with open_client(*node.client_urls, tls=known) as client:
            await client.put("a", "1")
            async with client.watch("a", start_revision=1) as batches:
                assert (await anext(batches)).events[0].value == b"1"
        for unknown in (stranger, TLSSettings()):
            retry = Retry(rounds=1)
            async with open_client(*node.client_urls, tls=unknown, retry=retry) as client:
                with pytest.raises(NotApplied):
                    await client.put("a", "2")
