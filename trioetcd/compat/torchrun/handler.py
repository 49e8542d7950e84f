"""torch's rendezvous protocol, adjusted so that a job survives outages and the loss of any agent.

This is the only module that uses private names of torch.
Source: torch 2.13, torch/distributed/elastic/rendezvous/dynamic_rendezvous.py.
"""

import os
import pickle
import sys
from datetime import UTC, datetime, timedelta

from torch import distributed
from torch.distributed.elastic.multiprocessing.errors import ChildFailedError
from torch.distributed.elastic.rendezvous import (
    RendezvousConnectionError,
    RendezvousInfo,
    RendezvousParameters,
    RendezvousStateError,
    RendezvousTimeoutError,
)
from torch.distributed.elastic.rendezvous.dynamic_rendezvous import (
    DynamicRendezvousHandler,
    RendezvousSettings,
    RendezvousTimeout,
    _BackendRendezvousStateHolder,
)

from trioetcd.compat.torchrun.backend import Backend
from trioetcd.compat.torchrun.connection import Connection, log
from trioetcd.compat.torchrun.heartbeat import Heartbeat
from trioetcd.compat.torchrun.run import AGENTS, Run, join_run
from trioetcd.compat.torchrun.settings import Settings, parse_settings
from trioetcd.compat.torchrun.store import Store

ROLL_CALL_TIMEOUT = timedelta(seconds=15)  # live agents notice a complete round within a second
MAX_ROLL_CALLS = 40  # that fail in succession


class AgentMissing(Exception):
    """A participant of a complete round has not answered the roll call."""


class Handler(DynamicRendezvousHandler):
    """One agent's part in the rendezvous."""

    def __init__(self, parameters: RendezvousParameters) -> None:
        """Connect, and join the job's current run.

        Raises:
            ValueError: a setting is wrong.
            RendezvousConnectionError: the cluster is unreachable, or refuses this agent.
        """
        settings = parse_settings(parameters.endpoint or "", parameters.config, os.environ)
        torch_settings = _torch_settings(parameters, settings)
        node = self._node_desc_generator.generate(parameters.local_addr)
        connection = Connection(settings, RendezvousConnectionError)
        try:
            run = join_run(connection, settings, parameters.run_id, _is_closed)
            backend = Backend(run)
            holder = StateHolder(backend, torch_settings, run, repr(node))
            self._run_store = Store(run)
            super().__init__(node, torch_settings, backend.name, self._run_store, holder)
            self._heartbeat = Heartbeat(run, repr(node), settings.agent_ttl)
        except BaseException:
            connection.client.close()
            raise
        self._is_in_round = False  # the latest `next_rendezvous` has succeeded

    def next_rendezvous(self) -> RendezvousInfo:
        """Join rounds until one is complete and all its participants are present."""
        # Workers find each other through a TCPStore in the agent of rank 0.  torch exchanges its
        # address only in an agent's first round.  After that, a new agent waits for an address that
        # rank 0 does not publish again, and survivors keep the address of a dead rank 0.  Without
        # the cached address, each round gets a new TCPStore, which also has no stale keys.
        self._bootstrap_store_info = None
        self._is_in_round = False
        for _ in range(MAX_ROLL_CALLS):
            try:
                info = super().next_rendezvous()
            except AgentMissing:
                log.warning("An agent was lost during the rendezvous, which starts again.")
            except RendezvousTimeoutError:
                raise RendezvousTimeoutError(
                    f"The job {self.get_run_id()!r} needs at least {self.settings.min_nodes} "
                    "agents, and they did not meet within join_timeout. Check that all agents "
                    "are running, and have the same --rdzv-id and etcd_prefix."
                ) from None
            else:
                self._is_in_round = True
                return info
        raise RendezvousTimeoutError(f"An agent was lost in each of {MAX_ROLL_CALLS} rounds.")

    def num_nodes_waiting(self) -> int:
        """Count the agents that wait for a new round.  If there are any, torchrun begins one.

        This agent counts too if the others have taken it for dead, so that it joins them again.
        """
        try:
            waiting: int = super().num_nodes_waiting()
        except RendezvousConnectionError as error:
            log.warning("The workers continue, but no agent can join them. %s", error)
            return 0
        return waiting + (self._is_in_round and self._is_dropped)

    @property
    def _is_dropped(self) -> bool:
        return self._this_node not in self._state_holder.state.participants

    def is_closed(self) -> bool:
        return self._heartbeat.is_closed or super().is_closed()

    def shutdown(self) -> bool:
        """Leave the run, and close it if the job has ended.  Return whether it is closed."""
        try:
            if not self._heartbeat.is_closed and self._has_job_ended():
                return bool(super().shutdown())
            return bool(self._state_holder.state.closed)
        finally:
            self._heartbeat.close()

    def _has_job_ended(self) -> bool:
        """Whether the workers of all agents have finished, or this agent's have failed for good.

        torchrun shuts its handler down on nearly every exit, and in 2.6 and 2.7 even after a
        signal.  Only the exception that it is handling tells why.  An agent whose workers have
        finished first waits for the other agents, and exits alone if that wait times out.
        """
        if not self._is_in_round or not isinstance(sys.exception(), ChildFailedError | None):
            return False
        if self._run_store.has_timed_out:
            return False
        try:
            self._state_holder.sync()
        except RendezvousConnectionError:
            return False
        return not self._is_dropped  # otherwise the job continues without this agent

    def _start_heartbeats(self) -> None:
        """Do nothing, because `Heartbeat` replaces torch's timer."""

    def _get_store(self) -> distributed.Store:
        """Return the round's store.  torch calls this before it first waits for another agent."""
        store = super()._get_store()
        _call_roll(store, *self._get_world())
        return store


class StateHolder(_BackendRendezvousStateHolder):
    """An agent's copy of the state, in which leases decide which agents are alive.

    torch's agents write the time into the state every 5 s, and drop agents whose time is 15 s old.
    After an outage of that length, every agent has dropped all agents including itself, and a
    replacement never finds the running job.  These writes also fill the database's history.

    Here an agent is alive while its key exists.  It creates the key before it enters the state, and
    the keys are read after the state, so a new agent is never taken for dead.  Agents with running
    workers do not write the state, so they do not drop an agent whose key is briefly missing.
    """

    def __init__(
        self, backend: Backend, settings: RendezvousSettings, run: Run, agent: str
    ) -> None:
        super().__init__(backend, settings)
        self._run = run
        self._agent = agent

    def _sanitize(self) -> None:
        """Remove dead agents from this copy.  torch calls this after each read or write."""
        alive = {self._agent, *self._run.names(AGENTS)}
        self.state.last_heartbeats = {
            node: (datetime.max if repr(node) in alive else datetime.min).replace(tzinfo=UTC)
            for node in self.state.last_heartbeats
        }
        super()._sanitize()


def _call_roll(store: distributed.Store, rank: int, size: int) -> None:
    """Raise AgentMissing unless all participants are present, and agree on their number.

    A round can complete with a dead agent whose lease has not expired yet.  torchrun would wait for
    that agent's keys, and then end the job.  The first verdict is final, so an agent whose wait
    times out at the last moment still decides as the others do.
    """
    verdict, all_present = "roll_call/verdict", b"%d present" % size
    store.set(f"roll_call/{rank}_of_{size}", b"")
    awaited = [f"roll_call/{one}_of_{size}" for one in range(size)] if rank == 0 else [verdict]
    try:
        store.wait(awaited, ROLL_CALL_TIMEOUT)
        proposal = all_present
    except distributed.DistStoreError:
        proposal = b"incomplete"
    if store.compare_set(verdict, b"", proposal) != all_present or rank >= size:
        raise AgentMissing


def _is_closed(state: bytes) -> bool:
    try:
        return bool(pickle.loads(state).closed)
    except Exception as error:  # pickle does not limit the kinds of its errors
        raise RendezvousStateError(
            f"The job's state in etcd cannot be read ({error!r}). Use another --rdzv-id."
        ) from error


def _torch_settings(parameters: RendezvousParameters, settings: Settings) -> RendezvousSettings:
    return RendezvousSettings(
        parameters.run_id,
        parameters.min_nodes,
        parameters.max_nodes,
        RendezvousTimeout(
            join=timedelta(seconds=settings.join_timeout),
            last_call=timedelta(seconds=settings.last_call_timeout),
            close=timedelta(seconds=settings.close_timeout),
            heartbeat=timedelta(seconds=settings.heartbeat_timeout),
        ),
        keep_alive_interval=timedelta(seconds=settings.keep_alive_interval),
        keep_alive_max_attempt=settings.keep_alive_max_attempt,
    )
