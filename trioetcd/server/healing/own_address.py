"""The peer URLs of this member: where its cluster lists it, and where it was listed before.

etcd reads `--initial-advertise-peer-urls` only at bootstrap, so cluster managers later omit it or
change it.  The advertised URLs therefore say at most where this process runs.  The member list says
where the other members look for it.
"""

from typing import TYPE_CHECKING

import trio

from trioetcd.actors.cluster.urls import share_address

if TYPE_CHECKING:
    from trioetcd.actors.cluster.membership import Membership
    from trioetcd.server.healing.identity import Identity

MAX_FORMER_URLS = 4  # that are kept; they travel in a header of each stream


class OwnAddress:
    def __init__(
        self,
        identity: Identity,
        membership: Membership,
        advertised: tuple[str, ...],
        initial: tuple[str, ...],
    ) -> None:
        """`initial` are the URLs under which the settings expect this member to be listed."""
        self._identity = identity
        self._membership = membership
        self.advertised = advertised
        self._initial = initial
        self._last_listed = self._in_member_list
        self._listed_at_entry: tuple[str, ...] | None = None
        self._changed = trio.Event()

    @property
    def _in_member_list(self) -> tuple[str, ...]:
        listing = self._membership.members.get(self._identity.member_id)
        return () if listing is None else listing.peer_urls

    def listed(self) -> tuple[str, ...]:
        """A new member goes by its settings until it has applied its own addition."""
        return self._in_member_list or self._initial

    @property
    def former(self) -> tuple[str, ...]:
        """The URLs that `member update` has taken from this member.

        They are forgotten once this data directory has run with the new URLs.  So the old machine
        of a member that has moved keeps them, whereas the new machine does not.
        """
        return self._identity.former_urls

    @property
    def is_moving(self) -> bool:
        """Whether `member update` has changed the listed URLs while this process served."""
        return self._listed_at_entry not in (None, self._in_member_list)

    def note_entry(self) -> None:
        """Record that a quorum has accepted this process, and that its member list is current."""
        self._listed_at_entry = self._in_member_list
        self.note_members()

    def note_members(self) -> None:
        """Follow a change of the member list."""
        if not (listed := self._in_member_list):
            return
        has_arrived = share_address(listed, self.advertised)
        earlier = () if has_arrived else dict.fromkeys((*self._last_listed, *self.former))
        former = tuple(url for url in earlier if not share_address([url], listed))
        self._last_listed = listed
        if former[:MAX_FORMER_URLS] != self.former:
            self._identity.former_urls = former[:MAX_FORMER_URLS]
            self._changed.set()

    async def until_former_urls_change(self) -> None:
        await self._changed.wait()
        self._changed = trio.Event()
