"""Access of open watches: notes which streams have to be checked after a change of permissions.

Pure.  The auth store reports each change in the step that applies it, with the keys that the user
may read at that point of the log.  The hub deals with all such losses before it reads the store
again (`WatchSet.enforce`).  So a watch gets no later change, even if the same slice of entries
restores the permission, or creates another user of the same name.

A stream belongs to a user by name, so the age of its token does not matter.  A change costs time
only for the streams of the users whose permissions it may have narrowed.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable

from trioetcd.actors.auth.permissions import ALL_KEYS, NO_KEYS, KeyRanges
from trioetcd.actors.auth.store import AuthStore
from trioetcd.actors.watch.watcher import Reader, Stream


class Readers:
    """The open streams by user; the auth store's `AccessListener`.

    Invariant: a reader is in `_readers` while it has streams and its name stands for the same user.
    """

    def __init__(self, on_loss: Callable[[], None] = lambda: None) -> None:
        # What each reader could read throughout, since its watches were last checked.  None: its
        # streams have no user any more, and must end so that their clients log in.
        self.losses: dict[Reader, KeyRanges | None] = {}
        self._on_loss = on_loss
        self._readers: dict[tuple[str, bool], Reader] = {}  # by `Reader.identity`

    def add(self, stream: Stream, certified_name: str) -> None:
        """Add a new stream.  Until `identify`, at most its certificate says whose it is."""
        self._join(stream, (certified_name, bool(certified_name)))

    def identify(self, stream: Stream, user: str, is_certified: bool, readable: KeyRanges) -> None:
        """Note that a request of the stream was allowed, and what its user may read at present.

        `is_certified`: a certificate names the user, and not a token.
        """
        self._join(stream, (user, is_certified)).readable = readable

    def _join(self, stream: Stream, identity: tuple[str, bool]) -> Reader:
        reader = self._readers.get(identity)
        if reader is None:
            reader = self._readers[identity] = Reader(identity)
        if stream.reader is not reader:
            self.remove(stream)
            stream.reader, reader.streams[stream] = reader, None
        return reader

    def __contains__(self, stream: Stream) -> bool:
        """Whether changes still reach the stream; not after its user was deleted."""
        reader = stream.reader
        return reader is not None and self._readers.get(reader.identity) is reader

    def remove(self, stream: Stream) -> None:
        """Forget a stream.  A retired reader keeps it, because its last loss may be pending."""
        if (reader := stream.reader) is not None and stream in self:
            del reader.streams[stream]
            if not reader.streams:
                del self._readers[reader.identity]
            stream.reader = None

    # -- See `AccessListener`

    def narrowed(self, auth: AuthStore, users: Iterable[str]) -> None:
        for user in users:
            for identity in (user, False), (user, True):
                if reader := self._readers.get(identity):
                    self._narrow(reader, auth)

    def switched(self, auth: AuthStore) -> None:
        for (user, is_certified), reader in list(self._readers.items()):
            if not auth.enabled:
                reader.readable = ALL_KEYS
            elif is_certified and user in auth.users:
                self._narrow(reader, auth)
                reader.is_presumed = reader in self.losses
            else:
                self._retire(reader, None)

    def restored(self, auth: AuthStore, replaced: Collection[str]) -> None:
        for (user, is_certified), reader in list(self._readers.items()):
            if user in replaced and not is_certified:
                self._retire(reader, None)
            else:
                self._narrow(reader, auth)

    def _narrow(self, reader: Reader, auth: AuthStore) -> None:
        user, _ = reader.identity
        if user not in auth.users:
            return self._retire(reader, NO_KEYS)
        reader.readable = auth.readable(user)
        if reader.readable is not ALL_KEYS:
            self.losses[reader] = reader.readable & (self.losses.get(reader) or ALL_KEYS)
            self._on_loss()

    def _retire(self, reader: Reader, loss: KeyRanges | None) -> None:
        """Let later streams with the same name have another reader."""
        del self._readers[reader.identity]
        reader.readable, self.losses[reader] = NO_KEYS, loss
        self._on_loss()
