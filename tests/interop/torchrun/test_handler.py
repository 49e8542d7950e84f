"""Handlers without workers, and their store."""

import signal
import time
from contextlib import suppress
from datetime import timedelta

import pytest

from tests.free_port import free_port
from tests.interop.processes import KINDS, running
from tests.polling import wait_until
from tests.prerequisites import require_module
from trioetcd.testing import serve

PATIENCE = 90  # seconds
SHORT_LEASE = {"keep_alive_interval": 1, "keep_alive_max_attempt": 3}


@pytest.fixture
def server():
    with serve() as server:
        yield server


@pytest.fixture(params=KINDS)
def address(request, tmp_path):
    with running(request.param, tmp_path) as server:
        yield server.address


def meet(threads, handlers, *already_waiting):
    """Complete a round, and check that the agents agree."""
    joins = [*(threads.submit(one.next_rendezvous) for one in handlers), *already_waiting]
    infos = [join.result(PATIENCE) for join in joins]
    assert sorted(info.rank for info in infos) == list(range(len(infos)))
    assert {info.world_size for info in infos} == {len(infos)}
    assert len({info.bootstrap_store_info.master_port for info in infos}) == 1
    return infos


def test_64_handlers_complete_a_rendezvous(tmp_path, create, threads, rendezvous, monkeypatch):
    # torch inspects the stack after each of thousands of conflicts, and here all share one core.
    record = "construct_and_record_rdzv_event"
    monkeypatch.setattr(rendezvous.dynamic_rendezvous, record, lambda *_, **__: None)
    with running("trioetcd", tmp_path) as server:
        handlers = list(threads.map(lambda _: create(server.address, (64, 64)), range(64)))
        infos = meet(threads, handlers)
        sums = threads.map(lambda info: info.store.add("n", 1), infos)
        assert sorted(sums) == list(range(1, 65))
        assert all(threads.map(lambda handler: handler.shutdown(), handlers))


def test_the_store_responds_like_a_tcp_store(address, create, threads, caplog):
    distributed = require_module("torch.distributed")

    def results(store):
        before = store.num_keys()
        store.set("a", b"\xff\0")
        store.multi_set(["empty", "ü/"], ["", "1"])
        store.append("ü/", "2")
        store.append("new", "3")
        yield store.multi_get(["a", "empty", "ü/", "new"])
        yield [store.add("n", amount) for amount in (0, 5, -7)], store.get("n")
        yield [store.compare_set("c", *pair) for pair in ("xy", ("", "1"), ("", "2"), "34", "15")]
        yield store.check(["a", "empty"]), store.check(["a", "absent"])
        yield store.delete_key("a"), store.delete_key("a"), store.num_keys() - before
        waiting = threads.submit(store.clone().get, "later")
        with pytest.raises(distributed.DistStoreError, match="absent"):
            store.wait(["n", "absent"], timedelta(seconds=0.3))
        store.set("later", "here")
        yield waiting.result(PATIENCE)

    reference = distributed.PrefixStore("p", distributed.TCPStore("127.0.0.1", 0, is_master=True))
    assert list(results(create(address).next_rendezvous().store)) == list(results(reference))
    assert not [record for record in caplog.records if record.name.startswith("trioetcd")]


def test_the_state_is_written_only_with_its_current_token(address, create):
    backend = create(address)._state_holder._backend
    assert backend.get_state() is backend.set_state(b"0", 7) is None
    _, first, _ = backend.set_state(b"1")
    state, second, is_set = backend.set_state(b"2", first)
    assert (state, is_set) == (b"2", True)
    for token in (None, first, "invalid"):
        assert backend.set_state(b"3", token) == (b"2", second, False)


def test_keys_stay_without_writes_while_any_agent_runs_and_then_expire(server, create, threads):
    first, second = (create(server.url, (2, 2), ttl=3, **SHORT_LEASE) for _ in range(2))
    meet(threads, [first, second])
    first._heartbeat.close()
    before = list(server.client.get_prefix("/"))
    time.sleep(7)
    assert second.num_nodes_waiting() == 0
    assert list(server.client.get_prefix("/")) == before
    assert second.shutdown()
    wait_until(lambda: server.client.count_prefix("/") == 0, PATIENCE)


def test_an_id_can_be_used_again_after_a_shutdown_and_after_a_signal(server, create):
    def start_job():
        handler = create(server.url)
        assert handler.next_rendezvous().store.add("n", 1) == 1
        return handler

    assert start_job().shutdown()
    start_job()._heartbeat.close()  # as at the program's exit
    start_job()


def test_a_job_outlasts_an_outage_and_then_admits_an_agent(server, create, threads):
    config = {"last_call_timeout": 3, "read_timeout": 4, **SHORT_LEASE}
    first = create(server.url, (1, 2), **config)
    first.next_rendezvous()
    server.stop(server.leader)
    time.sleep(1.1)  # torch caches the state for a second
    assert first.num_nodes_waiting() == 0  # returns after `read_timeout`
    server.start()
    assert first.num_nodes_waiting() == 0
    joining = threads.submit(create(server.url, (1, 2), **config).next_rendezvous)
    wait_until(first.num_nodes_waiting, PATIENCE)
    meet(threads, [first], joining)


def test_writes_get_around_any_partitioned_member(create):
    with serve(3) as cluster:
        handler = create(",".join(cluster.urls))
        store, sums = handler.next_rendezvous().store, []
        for member in list(cluster._cluster):
            cluster.partition(member)
            sums += [store.add("n", 1) for _ in range(3)]
            cluster.heal()
        assert sums == list(range(1, 10))
        assert handler.shutdown()


def test_a_busy_agent_keeps_its_lease_while_a_member_is_partitioned(create):
    with serve(3) as cluster:
        handler = create(",".join(cluster.urls))
        store, lease = handler.next_rendezvous().store, handler._heartbeat._lease_id
        cluster.partition(cluster.leader)
        end = time.monotonic() + 22  # an election, and more than the lease's 15 s
        wait_until(lambda: store.add("n", 1) and time.monotonic() > end, PATIENCE)
        cluster.heal()
        cluster.wait_leader()
        assert cluster.client.get(handler._heartbeat._key).lease_id == lease
        assert handler.shutdown()


def test_an_agent_that_has_lost_the_cluster_does_not_close_the_job(server, create, rendezvous):
    lost, other = create(server.url, read_timeout=3), create(server.url)
    server.stop(server.leader)
    with pytest.raises(rendezvous.RendezvousConnectionError):
        lost.next_rendezvous()
    server.start()
    assert not lost.shutdown()
    assert not other.is_closed()


def shut_down_after(error, handler) -> bool:
    """Shut the handler down as torchrun does, while the error propagates."""
    with suppress(type(error)):
        try:
            raise error
        finally:
            is_closed = handler.shutdown()
    return is_closed


def test_an_agent_that_leaves_closes_the_run_only_if_the_job_has_ended(server, create, threads):
    processes = require_module("torch.distributed.elastic.multiprocessing.api")
    errors = require_module("torch.distributed.elastic.multiprocessing.errors")
    distributed = require_module("torch.distributed")
    signalled = processes.SignalException("signal", signal.SIGTERM)
    *leaving, early, failed = handlers = [create(server.url, (5, 5)) for _ in range(5)]
    infos = meet(threads, handlers)

    assert not create(server.url, (5, 5)).shutdown()  # a spare
    for handler, error in zip(leaving, (KeyboardInterrupt(), signalled, OSError()), strict=True):
        assert not shut_down_after(error, handler)
    with pytest.raises(distributed.DistStoreError):  # the other workers have not finished
        infos[3].store.wait(["exit barrier"], timedelta(seconds=0.1))
    assert not early.shutdown()
    assert failed._heartbeat._run.folder == create(server.url, (5, 5))._heartbeat._run.folder

    failure = errors.ProcessFailure(0, 1, 1, "no file")
    assert shut_down_after(errors.ChildFailedError("train.py", {0: failure}), failed)


def test_an_agent_that_was_dropped_does_not_close_the_run(server, create, monkeypatch):
    dropped = create(server.url, **SHORT_LEASE)
    dropped.next_rendezvous()
    monkeypatch.setattr(dropped._heartbeat, "_renew_agent", lambda client: None)
    other = create(server.url)
    other.next_rendezvous()
    assert not dropped.shutdown()
    assert other.shutdown()


def test_an_agent_that_was_taken_for_dead_joins_again(server, create, threads, monkeypatch):
    silent = create(server.url, (1, 2), last_call_timeout=1, **SHORT_LEASE)
    other = create(server.url, (2, 2))
    silent.next_rendezvous()
    with monkeypatch.context() as patch:
        patch.setattr(silent._heartbeat, "_renew_agent", lambda client: None)
        wait_until(lambda: not server.client.get(silent._heartbeat._key), PATIENCE)
        joining = threads.submit(other.next_rendezvous)
        wait_until(silent.num_nodes_waiting, PATIENCE)
    wait_until(lambda: server.client.get(silent._heartbeat._key), PATIENCE)
    meet(threads, [silent], joining)


@pytest.mark.parametrize("rank", [0, 2])
def test_a_round_is_repeated_if_an_agent_dies_in_it(server, create, threads, monkeypatch, rank):
    monkeypatch.setattr("trioetcd.compat.torchrun.handler.ROLL_CALL_TIMEOUT", timedelta(seconds=3))
    handlers = [create(server.url, (2, 3), last_call_timeout=2) for _ in range(3)]
    victim = handlers.pop(rank)

    def die():
        victim._heartbeat.close()
        raise SystemExit

    monkeypatch.setattr(victim, "_get_store", die)
    threads.submit(victim.next_rendezvous)
    meet(threads, handlers)


def test_an_unreachable_cluster_is_named(create, rendezvous, caplog):
    address = f"127.0.0.1:{free_port()}"
    message = f"{address}.*connection refused.*--rdzv-endpoint.*read_timeout=6"
    with pytest.raises(rendezvous.RendezvousConnectionError, match=message):
        create(address, read_timeout=6)
    assert caplog.text.count("Retrying") == 1


def test_too_few_agents_are_named(server, create, rendezvous):
    with pytest.raises(rendezvous.RendezvousTimeoutError, match="at least 2 agents"):
        create(server.url, (2, 2), join_timeout=1).next_rendezvous()
