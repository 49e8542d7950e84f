"""Remembers the claims that a consumer has given up on, and that may still reach the server.

Repeating an unanswered claim settles it only if the repetition succeeds.  A full database may
refuse it, and a more urgent item makes it fail only until that item is gone.  The first copy can
then still claim its items, which would have no job for as long as the worker's lease lives.
"""

from __future__ import annotations

from collections.abc import Sequence

from trioetcd.client.recipes.queue.claims import Claim
from trioetcd.client.recipes.queue.keys import Attempt, Item
from trioetcd.client.recipes.queue.search import View


class LateClaims:
    """The unsettled claims of one consumer; true while there are any."""

    def __init__(self) -> None:
        self._claims: dict[Claim, bytes] = {}  # with the key that the item had when it was claimed

    def __bool__(self) -> bool:
        return bool(self._claims)

    def add(self, claims: Sequence[Claim], items: Sequence[Item]) -> None:
        self._claims.update(zip(claims, (item.key for item in items), strict=True))

    def forget(self, item_keys: Sequence[bytes]) -> None:
        """These items were claimed again, or are gone, so no earlier claim of them can succeed."""
        self._claims = {claim: key for claim, key in self._claims.items() if key not in item_keys}

    def take_arrived(self, view: View) -> list[Claim]:
        """Return the claims that the view shows, which the caller has to hand back."""
        arrived = [claim for claim in self._claims if _is_recorded(claim, view)]
        for claim in arrived:
            del self._claims[claim]
        if self._claims:
            self.forget(view.missing(self._claims.values()))
        return arrived


def _is_recorded(claim: Claim, view: View) -> bool:
    record = view.records.get(claim.item_key)
    return record is not None and Attempt.decode(record) == claim.attempt
