"""Keeps an agent's key and the keys of its run alive."""

import atexit
import os
import threading
from contextlib import suppress

from trioetcd import EtcdError, blocking
from trioetcd.compat.torchrun.connection import log
from trioetcd.compat.torchrun.run import AGENTS, Run

RENEWALS_PER_TTL = 5  # leaves time to wait for an unresponsive member, and then to try another
REVOKE_SECONDS = 2.0  # the longest delay of an agent's exit


class Heartbeat:
    """A thread that renews both leases until `close`, or until the program exits.

    `Client.presence` would give its lease up during an outage.  Here only the cluster decides that
    a lease has expired, and a new leader extends all leases, so the agent's key remains.
    """

    def __init__(self, run: Run, agent: str, ttl: int) -> None:
        self._run = run
        self._connection = run.connection
        self._key = run.folder + AGENTS + agent
        self._ttl = ttl
        self._lease_id = 0
        self._pid = os.getpid()
        self._closed = threading.Event()
        self._connection.call(self._register)
        # The run's TTL is a setting of the agent that began the run.
        self._interval = min(ttl, run.renew() or ttl) / RENEWALS_PER_TTL
        threading.Thread(target=self._beat, name="etcd-v3 heartbeat", daemon=True).start()
        atexit.register(self.close)  # after a signal, torchrun does not shut its handler down

    @property
    def is_closed(self) -> bool:
        return self._closed.is_set()

    def close(self) -> None:
        """Delete the agent's key, so that no other agent waits for it, and close the connection."""
        if self.is_closed or os.getpid() != self._pid:
            return
        self._closed.set()
        atexit.unregister(self.close)
        with self._connection.client as client, suppress(EtcdError):  # the lease expires anyway
            client.with_timeout(REVOKE_SECONDS).revoke_lease(self._lease_id)

    def _beat(self) -> None:
        while not self._closed.wait(self._interval):
            try:
                self._run.renew()
                self._connection.call(self._renew_agent)
            except Exception as error:
                if not self.is_closed:  # closing the client makes the current call fail
                    log.warning("The agent's heartbeat failed, and will be repeated. %s", error)

    def _renew_agent(self, client: blocking.Client) -> None:
        is_registered = client.keep_alive_once(self._lease_id) and client.get(self._key)
        if not is_registered and not self.is_closed:
            self._register(client)

    def _register(self, client: blocking.Client) -> None:
        self._lease_id = client.grant_lease(self._ttl).id
        client.put(self._key, b"", lease_id=self._lease_id)
