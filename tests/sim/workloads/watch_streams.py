"""Clients with many watches on one stream, as an API server or a proxy has them.

`watches` checks what each of them reports.  After a broken stream each watch continues in a new one
where it had stopped.
"""

from collections.abc import Sequence
from itertools import count

import trio

from tests.sim.checks.history import Delivery, WatchRecord
from tests.sim.workloads.client import Client, event_of
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.client.calls import ClientStreamingCall
from trioetcd.wire.pb import etcdserverpb

PROGRESS = 0.01  # of the creations of watches, after which the stream is asked how far it is
OF_THE_STREAM = -1  # the id in an answer to that
RETRY_SECONDS = 0.3  # at most


async def watch_all(client: Client, watchings: Sequence[WatchRecord]) -> None:
    """Watch until cancelled.  Watches that begin at revision 0 begin at the present one."""
    client.notes.watches += watchings
    living = list(watchings)
    while True:
        stream = _WatchStream(client, living)
        try:
            await stream.run()
        except (EtcdError, trio.BrokenResourceError) as error:
            client.notes.trace.note(client.name, f"watches end: {error}")
        living = [one for one in stream.watches.values() if not one.is_over]
        for watching in living:
            watching.drop_fragments()
        await trio.sleep(client.rng.uniform(0, RETRY_SECONDS))


class _WatchStream:
    def __init__(self, client: Client, watchings: Sequence[WatchRecord]) -> None:
        self._client = client
        self._numbers = count(1)
        self._created: dict[int, WatchRecord] = {}
        self.watches = {next(self._numbers): one for one in watchings}

    async def run(self) -> None:
        """Run until the server ends the stream.  Raises EtcdError or BrokenResourceError."""
        async with self._client.channel().stream("/etcdserverpb.Watch/Watch") as stream:
            for number in list(self.watches):
                await self._create(stream, number)
                if self._client.rng.random() < PROGRESS:
                    progress = etcdserverpb.WatchProgressRequest()
                    request = etcdserverpb.WatchRequest(progress_request=progress)
                    await stream.send(request.SerializeToString())
            while (message := await stream.receive()) is not None:
                response = etcdserverpb.WatchResponse.FromString(message)
                if response.canceled:
                    await self._restart(stream, response)
                else:
                    self._hear(response)

    async def _create(self, stream: ClientStreamingCall, number: int) -> None:
        watching = self.watches[number]
        create = etcdserverpb.WatchCreateRequest(
            watch_id=number,
            key=watching.key,
            range_end=watching.range_end,
            start_revision=watching.next_revision,
            fragment=True,
        )
        await stream.send(etcdserverpb.WatchRequest(create_request=create).SerializeToString())

    async def _restart(
        self, stream: ClientStreamingCall, response: etcdserverpb.WatchResponse
    ) -> None:
        """Restart a watch whose next revision was compacted."""
        old = self.watches[response.watch_id]
        old.is_over = True
        self._created.pop(response.watch_id, None)
        new = WatchRecord(response.compact_revision, old.key, old.range_end)
        self._client.notes.watches.append(new)
        number = next(self._numbers)
        self.watches[number] = new
        await self._create(stream, number)

    def _hear(self, response: etcdserverpb.WatchResponse) -> None:
        revision = response.header.revision
        if response.created:
            watching = self._created[response.watch_id] = self.watches[response.watch_id]
            watching.start_revision = watching.start_revision or revision + 1
            return
        events = tuple(event_of(event) for event in response.events)
        delivery = Delivery(revision, events, response.fragment, trio.current_time())
        if response.watch_id == OF_THE_STREAM:
            for watching in self._created.values():
                watching.deliveries.append(delivery)
        else:
            self.watches[response.watch_id].deliveries.append(delivery)
