"""The requests on h2's streams, which are those of plain HTTP."""

from __future__ import annotations

from contextlib import suppress
from typing import Protocol

import h2.connection
import h2.events
import h2.exceptions
import trio
from h2.settings import SettingCodes

from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.server.plain_http import HTTPCall
from trioetcd.wire.grpc.server.server_protocol import ServerProtocol
from trioetcd.wire.http import BodyRefusal, HTTPHandler, HTTPResponse
from trioetcd.wire.http2.frames import Code
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.http2.limits import Limits
from trioetcd.wire.net.network import Peer

INITIAL_WINDOW = SettingCodes.INITIAL_WINDOW_SIZE


class ConnectionTasks(Protocol):
    """What these calls need of their connection."""

    nursery: trio.Nursery

    def flush_soon(self) -> None: ...

    def error_response(self, path: str, error: Exception) -> EtcdError:
        """Return the error that the client is sent for a handler's exception."""
        ...


class H2Calls:
    """The open calls of one connection that are on h2's streams, by stream id."""

    def __init__(
        self,
        connection: ConnectionTasks,
        protocol: ServerProtocol,
        peer: Peer,
        http_handler: HTTPHandler,
        refuse_body: BodyRefusal,
        limits: Limits,
    ) -> None:
        self.h2 = protocol.h2
        self.send_queue = protocol.send_queue
        self.admission = protocol.requests.admission
        self.backlog = protocol.responses.stream_backlog
        self._connection = connection
        self._protocol = protocol
        self._peer = peer
        self._http_handler = http_handler
        self._refuse_body = refuse_body
        self._limits = limits
        self._http_calls: dict[int, HTTPCall] = {}

    def __len__(self) -> int:
        return len(self._http_calls)

    @property
    def will_end(self) -> bool:
        """Whether any call will end by itself, so that a draining server waits for it."""
        return not all(http_call.long_lived for http_call in self._http_calls.values())

    def stop(self) -> None:
        """Stop long-lived HTTP responses, because the server is draining."""
        for http_call in self._http_calls.values():
            http_call.stop()

    def flush_soon(self) -> None:
        """Append what h2 has to send to the output, and have the output written."""
        self._protocol.responses.put_h2()
        self._connection.flush_soon()

    # -- Events of h2

    def handle(self, event: h2.events.Event) -> None:
        match event:
            case h2.events.RequestReceived(stream_id=stream_id, headers=headers):
                self._open(stream_id, tuple((bytes(n), bytes(v)) for n, v in headers))
            case h2.events.DataReceived(stream_id=stream_id, data=data):
                target = self._http_calls.get(stream_id)
                if target is not None:
                    target.feed(data, event.flow_controlled_length)
            case h2.events.StreamEnded(stream_id=stream_id):
                if stream_id in self._http_calls:
                    self._end_request(self._http_calls[stream_id])
            case h2.events.StreamReset(stream_id=stream_id):
                self._cancel(stream_id)
            case h2.events.SettingsAcknowledged(changed_settings=changed):
                if INITIAL_WINDOW in changed:
                    self._window_changed()

    def _window_changed(self) -> None:
        """The client has acknowledged a new initial window: move those of open streams."""
        size = self.h2.local_settings.initial_window_size
        for http_call in self._http_calls.values():
            http_call.window_changed(size)

    def _open(self, stream_id: int, headers: Headers) -> None:
        if stream_id not in self.h2.streams or self.h2.streams[stream_id].closed:
            self._forget(stream_id)  # opened and reset in one chunk
        else:
            self._http_calls[stream_id] = HTTPCall(self, stream_id, headers, self._limits)

    def _cancel(self, stream_id: int) -> None:
        """Cancel the call of a stream that was reset, by the client or for a protocol violation."""
        http_call = self._http_calls.get(stream_id)
        if http_call is not None:
            http_call.cancel()
            if not http_call.is_running:
                self._close_http_call(http_call)

    # -- Closing streams

    def stop_sending(self, stream_id: int) -> None:
        """Stop a client that is still sending after its response is complete, RFC 9113 §8.1."""
        stream = self.h2.streams.get(stream_id)
        if stream is not None and not stream.closed:
            self.h2.reset_stream(stream_id, Code.NO_ERROR)
            self._protocol.requests.note_reset(stream_id, expect_late=True)

    def _forget(self, stream_id: int) -> None:
        """Delete a closed stream; reset it first if it is open for the client."""
        stream = self.h2.streams.get(stream_id)
        if stream is not None:
            if not stream.closed:
                with suppress(h2.exceptions.ProtocolError):  # so is the connection
                    self.h2.reset_stream(stream_id, Code.INTERNAL_ERROR)
                self._protocol.requests.note_reset(stream_id, expect_late=True)
            del self.h2.streams[stream_id]

    # -- Responding

    def _end_request(self, http_call: HTTPCall) -> None:
        if http_call.is_running:
            http_call.end()
        else:
            self._connection.nursery.start_soon(self._run_plain, http_call)

    async def _run_plain(self, http_call: HTTPCall) -> None:
        """Answer an HTTP request that is not gRPC and has come in whole."""
        try:
            await http_call.run(self._http_handler, self._peer, self._connection.error_response)
        finally:
            self._close_http_call(http_call)
            self.flush_soon()

    def _close_http_call(self, http_call: HTTPCall) -> None:
        http_call.close()
        self._http_calls.pop(http_call.stream_id, None)
        self._forget(http_call.stream_id)

    def refuse_http_call(self, http_call: HTTPCall) -> None:
        """Refuse a request whose body exceeds its own limit or the connection's."""
        response = None
        if http_call.is_too_large:
            request = http_call.refused(self._peer)
            response = self._refuse_body(request, self._limits.http_body_bytes)
        if response is not None:
            self._connection.nursery.start_soon(self._run_refusal, http_call, response)
            return
        with suppress(h2.exceptions.ProtocolError):
            self.h2.send_headers(http_call.stream_id, ((b":status", b"413"),), end_stream=True)
            self.stop_sending(http_call.stream_id)
        self._close_http_call(http_call)
        self.flush_soon()

    async def _run_refusal(self, http_call: HTTPCall, response: HTTPResponse) -> None:
        """Answer a request that the client may still be sending."""
        try:
            await http_call.refuse(response)
            with suppress(h2.exceptions.ProtocolError):
                self.stop_sending(http_call.stream_id)
        finally:
            self._close_http_call(http_call)
            self.flush_soon()
