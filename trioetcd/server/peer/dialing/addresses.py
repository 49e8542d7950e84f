"""Chooses the URL at which a link dials its member, also while that member changes its address.

`member update` changes the listed URLs, but the member keeps running at its former URL until it is
restarted.  The link therefore keeps the former URL until a listed one works.  It trusts the former
URL only while the same process responds there: a later one may be the old machine of a member that
has moved.

Pure.
"""

from typing import NamedTuple


class Contact(NamedTuple):
    """Where a stream was accepted."""

    url: str
    process: int  # see `Standing.process`


class Addresses:
    def __init__(self, listed: tuple[str, ...]) -> None:
        self.listed = listed
        # The last process that has accepted a stream at a listed URL, or in a tunnel instead.
        self.process_at_listed = 0
        self.former: Contact | None = None
        self._control: Contact | None = None  # of the control stream, unless it uses a tunnel
        self._turn = 0
        self._is_formers_turn = False

    @property
    def listed_url(self) -> str:
        return self.listed[self._turn % len(self.listed)]

    @property
    def url(self) -> str:
        """The URL for entries, snapshots and RPCs, which follow the control stream."""
        return self._control.url if self._control else self.listed_url

    def next_control_url(self) -> str:
        """The URL for the next attempt to open the control stream."""
        is_due, self._is_formers_turn = self._is_formers_turn, not self._is_formers_turn
        return self.former.url if self.former and is_due else self.listed_url

    def note_failure(self, url: str) -> None:
        """Go on to the next listed URL, unless another connection's failure has done that."""
        if url == self.listed_url:
            self._turn += 1

    def change(self, listed: tuple[str, ...]) -> None:
        known = self._control or self.former
        self.listed, self.former, self.process_at_listed = listed, known, 0
        if known is not None and known.url in listed:
            self.note_reached(known)

    def accepts(self, contact: Contact) -> bool:
        """Whether a stream may be used.  Another process at the former URL ends that URL's use."""
        if contact.url in self.listed or contact == self.former:
            return True
        self.former = None
        return False

    def note_reached(self, contact: Contact) -> None:
        if contact.url in self.listed:
            self.former, self.process_at_listed = None, contact.process

    def note_control(self, contact: Contact | None) -> None:
        """Record where the control stream was dialed, or None when it closes."""
        self._control, self._is_formers_turn = contact, False
        if contact is not None:
            self.note_reached(contact)
