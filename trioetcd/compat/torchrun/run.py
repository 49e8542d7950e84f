"""The keys of one run of a job, with writes that take effect once.

    PREFIX/JOB/current            its lease is the lease of the current run, whose id is RUN
    PREFIX/JOB/RUN/state          torch's state of the rendezvous
    PREFIX/JOB/RUN/store/KEY      the keys of torch's `Store`
    PREFIX/JOB/RUN/receipts/ID    one key for each write that took effect
    PREFIX/JOB/RUN/agents/NAME    one key for each live agent, with that agent's own lease

All other keys have the run's lease.  Every agent renews it, so the keys outlive any single agent,
and expire together after the last one.

torch closes a rendezvous permanently.  An agent that finds the current run closed therefore
replaces `current`.  The new run shares no key with the old run, whose remaining agents still see
that it is closed, and cannot disturb the new one.

A write without a response may have been applied, or may be applied later.  Its key does not tell:
if two agents try to raise a counter from 4 to 5, both find 5 afterwards.  So each write is a
transaction that creates a receipt, on the condition that the receipt is absent.  At most one copy
of the transaction succeeds, and any later copy reads the receipt.
"""

import uuid
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING
from urllib.parse import quote

from trioetcd import blocking, op
from trioetcd.client import KeyValue
from trioetcd.compat.torchrun.connection import Connection
from trioetcd.compat.torchrun.settings import Settings

if TYPE_CHECKING:
    from trioetcd.client.txn import Condition, Operation

STATE = "state"
STORE = "store/"
RECEIPTS = "receipts/"
AGENTS = "agents/"


def join_run(
    connection: Connection, settings: Settings, job: str, is_closed: Callable[[bytes], bool]
) -> Run:
    """Return the job's current run.  Begin a new run if there is none, or its state `is_closed`."""
    folder = f"{settings.prefix}/{quote(job, safe='')}/"
    pointer = folder + "current"

    def replace(client: blocking.Client, revision: int) -> None:
        # If another agent is faster, this lease stays empty and expires.
        lease = client.grant_lease(settings.ttl)
        client.txn(
            when=[op.key(pointer).mod_revision == revision],
            then=[op.put(pointer, f"{lease.id:x}", lease=lease)],
        )

    while True:
        current = connection.call(lambda client: client.get(pointer))
        if current is not None:
            run = Run(connection, folder, current.lease_id)
            state = run.get(STATE)
            if (state is None or not is_closed(state.value)) and run.renew():
                return run
        connection.call(partial(replace, revision=current.mod_revision if current else 0))


class Run:
    """The keys of a run, by their names below `PREFIX/JOB/RUN/`.  Any thread may use it."""

    def __init__(self, connection: Connection, job_folder: str, lease_id: int) -> None:
        self.connection = connection
        self.folder = f"{job_folder}{lease_id:x}/"
        self._lease_id = lease_id

    def renew(self) -> int:
        """Renew the run's lease.  Return its TTL in seconds, or 0 if it has expired."""
        return self.connection.call(lambda client: client.keep_alive_once(self._lease_id))

    def get(self, name: str) -> KeyValue | None:
        return self.connection.call(lambda client: client.get(self.folder + name))

    def names(self, folder: str) -> list[str]:
        """Return the names of the keys in a folder, relative to it."""
        prefix = self.folder + folder
        listing = self.connection.call(lambda client: client.get_prefix(prefix, keys_only=True))
        return [found.key.decode().removeprefix(prefix) for found in listing]

    def wait(self, name: str, seconds: float) -> KeyValue | None:
        """Return a key as soon as it exists, or None if it is still absent after `seconds`."""

        def watch(client: blocking.Client) -> KeyValue:
            with client.watch(self.folder + name, relist=True, deletes=False) as batches:
                while True:
                    batch = next(batches)
                    for found in batch.listing or (event.kv for event in batch):
                        return found

        if found := self.get(name):
            return found
        with suppress(TimeoutError), blocking.timeout(seconds):
            return self.connection.call(watch)
        return self.get(name)  # an outage may have hidden the key from the watch

    def put(self, name: str, value: bytes) -> None:
        self._write_once(op.put(self.folder + name, value, lease_id=self._lease_id))

    def delete(self, name: str) -> bool:
        """Delete a key, and return whether it existed."""
        key = self.folder + name
        return bool(self._write_once(op.delete(key), op.key(key).exists))

    def swap(self, name: str, revision: int, value: bytes) -> int:
        """Write a key if it was last changed at `revision`, which is 0 for an absent key.

        Return the key's new revision, or 0 if nothing was written.
        """
        key = self.folder + name
        put = op.put(key, value, lease_id=self._lease_id)
        return self._write_once(put, op.key(key).mod_revision == revision)

    def update(self, name: str, change: Callable[[bytes | None], bytes | None]) -> bytes | None:
        """Atomically replace a value with `change(value)`, and return the resulting value.

        `change` receives None for an absent key, and returns None to leave the key as it is.
        """
        while True:  # each conflict means that another writer has finished
            found = self.get(name)
            old, revision = (found.value, found.mod_revision) if found else (None, 0)
            new = change(old)
            if new is None:
                return old
            if self.swap(name, revision, new):
                return new

    def _write_once(self, write: Operation, *conditions: Condition) -> int:
        """Return the revision at which the write took effect, or 0 if a condition failed."""
        receipt = self.folder + RECEIPTS + uuid.uuid4().hex
        done = self.connection.call(
            lambda client: client.txn(
                when=[op.key(receipt).is_absent, *conditions],
                then=[write, op.put(receipt, b"", lease_id=self._lease_id)],
                otherwise=[op.get(receipt)],
            )
        )
        if done.succeeded:
            return done.revision
        earlier = done.get(receipt)
        return earlier.mod_revision if earlier else 0
