"""Access of open watches: notes which streams have to be checked after a change of permissions.

Pure.  The auth store reports each change in the step that applies it, with the keys that the user
may read at that point of the log.  The hub deals with all such losses before it reads the store
again (`WatchSet.enforce`).  So a watch gets no later change, even if the same slice of entries
restores the permission, or creates another user of the same name.

A *reader* is a user with open streams.  A *loss* is a note that a reader's permission may have
shrunk, with the keys that are left to it.  For each stream of that reader, the result is one of:

    nothing changes          Its watches are all within those keys.
    watches are cancelled    They cover other keys.  That is final: clients do not retry.
    the stream ends          Its user is unknown or only guessed.  The client logs in, and resumes.

A user is guessed after `auth enable`.  A stream that was opened without a token then counts as the
user in its client's certificate.  But that client may also have a password, which it has had no
reason to use yet.  So if the certificate's user may not read a watch's keys, the stream ends.

A stream belongs to a user by name, so the age of its token does not matter.  A change costs time
only for the streams of the users whose permissions it may have narrowed.
"""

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
        """Add a stream of which no request has been checked, as while authentication is off.

        `certified_name` is the user in the client's certificate; empty if there is none, or if the
        stream has a token.
        """
        self._join(stream, (certified_name, bool(certified_name)))

    def identify(self, stream: Stream, user: str, is_certified: bool, readable: KeyRanges) -> None:
        """Assign a stream to the user whose request for a watch has just passed the check.

        `is_certified`: a certificate names the user, and not a token.  `readable`: the keys that
        this user may read at present.  The hub checks the request against `Reader.readable` again
        when it arrives there, in case the permission has shrunk in between.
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
        """After `auth enable`, only the streams whose certificates name a user can continue."""
        for (user, is_certified), reader in list(self._readers.items()):
            if not auth.enabled:
                reader.readable = ALL_KEYS
            elif is_certified and user in auth.users:
                self._narrow(reader, auth)
                reader.is_guessed = reader in self.losses  # `enforce` clears it with that loss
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
        """Take all access from a reader for good.  Later streams of that name get a new reader."""
        del self._readers[reader.identity]
        reader.readable, self.losses[reader] = NO_KEYS, loss
        self._on_loss()
