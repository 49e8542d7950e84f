"""`NoAnswer`: one error to catch, whatever was asked, when no server answers."""

import pickle
import traceback

import pytest
import trio
import trio.testing

from tests.client.conftest import cut_off
from tests.seams import open_client
from trioetcd import errors
from trioetcd.client import put
from trioetcd.testing import open_cluster
from trioetcd.wire.errors import Status
from trioetcd.wire.grpc.client.failures import from_status, reset_error
from trioetcd.wire.grpc.client.response_headers import ResponseHeaders
from trioetcd.wire.net.memory_network import MemoryNetwork

CALLS = {
    "get": lambda client: client.get("a"),
    "a local read": lambda client: client.get("a", serializable=True),
    "put": lambda client: client.put("a", "1"),
    "delete": lambda client: client.delete("a"),
    "txn": lambda client: client.txn(then=[put("a", "1")]),
    "grant": lambda client: client.grant_lease(10),
    "keep alive": lambda client: client.keep_alive_once(7),
    "watch": lambda client: client.watch("a").__aenter__(),
    "pages": lambda client: anext(client.pages("a")),
    "cache": lambda client: client.cache("a").__aenter__(),
    "lock": lambda client: client.lock("a").__aenter__(),
    "stm": lambda client: client.stm(lambda stm: stm.get("a")),
    "members": lambda client: client.cluster.members(),
    "status": lambda client: client.maintenance.status(),
    "users": lambda client: client.auth.users(),
}


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
async def test_every_call_that_finds_no_server_says_so(call, autojump_clock):
    async with open_client("http://nowhere:1", network=MemoryNetwork()) as client:
        with pytest.raises(errors.NoAnswer):
            await call(client)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["get", "put", "grant", "lock", "cache"])
async def test_so_does_one_that_finds_no_quorum(name, autojump_clock):
    async with open_cluster(3) as cluster, cluster.client() as client:
        await client.put("a", "1")
        for node in list(cluster)[:2]:
            await cluster.stop(node)
        with pytest.raises(errors.NoAnswer):
            await CALLS[name](client)


@pytest.mark.slow
async def test_a_lock_gives_up_no_later_than_a_read(autojump_clock):
    """Its lease may be asked for again and again, but not for longer."""
    took = {}
    async with open_cluster(3) as cluster, cluster.client() as client:
        await client.put("a", "1")
        for node in list(cluster)[:2]:
            await cluster.stop(node)
        for name in ("get", "lock"):
            began = trio.current_time()
            with pytest.raises(errors.NoAnswer):
                await CALLS[name](client)
            took[name] = trio.current_time() - began
    assert took["lock"] < took["get"]


@pytest.mark.parametrize("name", ["get", "put", "watch"])
async def test_and_one_whose_client_is_closed(name, autojump_clock):
    async with cut_off() as (_, client, served), served():
        await client.get("a")
    await trio.lowlevel.checkpoint()
    with pytest.raises(errors.NoAnswer):
        await CALLS[name](client)


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
async def test_a_retry_loop_on_a_closed_client_lets_other_tasks_run(call):
    async with open_client("http://nowhere:1", network=MemoryNetwork()) as client:
        pass
    with trio.testing.assert_checkpoints(), pytest.raises(errors.NoAnswer):
        await call(client)


@pytest.mark.parametrize(
    "error",
    [
        errors.Unavailable("nobody there", maybe_sent=False),
        errors.NotApplied(Status.UNAVAILABLE, "nobody there"),
        errors.MaybeApplied(Status.UNAVAILABLE, "lost"),
        errors.ChannelClosed(maybe_sent=True),
        errors.NoLeader(),
        errors.LeaderChanged(),
        errors.RequestTimeout(),
        errors.TimeoutLeaderFailure(),
        errors.TimeoutConnectionLost(),
        errors.TimeoutWaitAppliedIndex(),
        errors.TimeoutLeaderTransfer(),
        errors.Stopped(),
        errors.DeadlineExceeded(),
        reset_error(8),
        reset_error(7),
        from_status(Status.UNAVAILABLE, "upstream connect error"),
        ResponseHeaders(((b":status", b"503"),)).outcome(),
        ResponseHeaders(((b":status", b"200"), (b"content-type", b"application/grpc"))).outcome(),
    ],
    ids=lambda error: f"{type(error).__name__}-{error.status}",
)
def test_what_is_no_answer(error: errors.EtcdError):
    assert isinstance(error, errors.NoAnswer)
    assert isinstance(pickle.loads(pickle.dumps(error)), type(error))


@pytest.mark.parametrize(
    "error",
    [
        errors.PermissionDenied(),
        errors.NoSpace(),
        errors.LeaseNotFound(),
        errors.LeaseLost(7),
        errors.UnhealthyCluster(),
        from_status(Status.INVALID_ARGUMENT, "new words"),
    ],
    ids=lambda error: type(error).__name__,
)
def test_a_refusal_is_an_answer(error: errors.EtcdError):
    assert not isinstance(error, errors.NoAnswer)


@pytest.mark.parametrize("kind", [errors.NotApplied, errors.NoLeader, errors.Unavailable])
def test_a_traceback_names_an_error_as_programs_import_it(kind):
    shown = traceback.format_exception_only(kind.__new__(kind))
    assert shown[-1].startswith(f"trioetcd.errors.{kind.__name__}")


def test_a_star_import_gives_every_error():
    found = {name for name, value in vars(errors).items() if isinstance(value, type)}
    found = {name for name in found if issubclass(getattr(errors, name), Exception)}
    assert found <= set(errors.__all__)
