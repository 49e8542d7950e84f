"""Ways between members that can be cut between the kinds: those of etcd and those of trioetcd.

    cut = PeerCut()
    cut.listen(8001, target=9001, is_etcd=True)  # as advertised, and where the member listens
    cut.begin({"8e9e05c52164694d"})  # the ids of etcd's members; nothing passes between the kinds
    cut.end()

Members of both kinds say in the head of a request who calls.
"""

import re
import socket
import threading
from collections.abc import Collection
from contextlib import suppress

READ_BYTES = 65_536
_CALLER = re.compile(rb"\r\nx-server-from: ([0-9a-f]+)\r\n", re.IGNORECASE)


class PeerCut:
    def __init__(self) -> None:
        self._etcd: Collection[str] | None = None  # the ids, while there is a cut
        self._harmed: set[socket.socket] = set()  # have lost something
        self._listeners: list[socket.socket] = []

    def listen(self, port: int, target: int, *, is_etcd: bool) -> None:
        listener = socket.create_server(("127.0.0.1", port))
        self._listeners.append(listener)
        _run(self._accept, listener, target, is_etcd)

    def begin(self, etcd: Collection[str]) -> None:
        self._etcd = etcd

    def end(self) -> None:
        """Connections that have lost something are closed."""
        self._etcd = None
        while self._harmed:
            _close(self._harmed.pop())

    def close(self) -> None:
        for listener in self._listeners:
            _close(listener)

    def _accept(self, listener: socket.socket, target: int, is_etcd: bool) -> None:
        with suppress(OSError):
            while True:
                caller, _ = listener.accept()
                _run(self._serve, caller, target, is_etcd)

    def _serve(self, caller: socket.socket, target: int, is_etcd: bool) -> None:
        with suppress(OSError):
            head = b""
            while b"\r\n\r\n" not in head and (data := caller.recv(READ_BYTES)):
                head += data
            found = _CALLER.search(head)
            who = found[1].decode() if found else ""
            member = socket.create_connection(("127.0.0.1", target))
            _run(self._pump, member, caller, who, is_etcd)
            self._pump(caller, member, who, is_etcd, head)
        _close(caller)

    def _pump(
        self,
        source: socket.socket,
        target: socket.socket,
        caller: str,
        is_etcd: bool,  # the member that was called
        data: bytes = b"",
    ) -> None:
        with suppress(OSError):
            while data or (data := source.recv(READ_BYTES)):
                if self._etcd is None or (caller in self._etcd) == is_etcd:
                    target.sendall(data)
                else:
                    self._harmed |= {source, target}
                data = b""
        _close(source)
        _close(target)


def _run(function, *arguments) -> None:
    threading.Thread(target=function, args=arguments, daemon=True).start()


def _close(one: socket.socket) -> None:
    with suppress(OSError):
        one.shutdown(socket.SHUT_RDWR)
    one.close()
