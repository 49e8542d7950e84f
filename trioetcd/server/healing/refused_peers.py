"""The peers that are refused until an operator acts, for the log and for the metrics.

`doctor` and the alert `EtcdRefusedPeer` read the metrics.  A running peer calls twice a second, so
its record expires soon after it stops.
"""

from typing import TYPE_CHECKING, NamedTuple

import trio

from trioetcd.actors.raft.types import NodeID
from trioetcd.server.healing.decision.verdict import Action

if TYPE_CHECKING:
    from trioetcd.server.healing.decision.facts import Peer
    from trioetcd.server.healing.decision.verdict import Verdict
    from trioetcd.wire.support.log import Log

MAX_RECORDS = 64


class RefusedPeer(NamedTuple):
    id: NodeID
    rule: str  # in the table of docs/internals/peers.md
    urls: tuple[str, ...]
    host: str  # from which it calls; empty if this member has dialed it


class RefusedPeers:
    def __init__(self, log: Log, *, silence: float) -> None:
        """After `silence` seconds, a peer counts as gone."""
        self._log = log
        self._silence = silence
        self._met_at: dict[tuple[RefusedPeer, str], float] = {}  # by the peer and the reason

    @property
    def current(self) -> set[RefusedPeer]:
        self._forget_silent()
        return {peer for peer, _ in self._met_at}

    def note(self, peer: Peer, verdict: Verdict) -> None:
        """Record a refusal, and log it unless it only continues."""
        self._forget_silent()
        key = RefusedPeer(peer.id, verdict.rule, peer.shown_urls, peer.host), verdict.reason
        if key not in self._met_at:
            if len(self._met_at) >= MAX_RECORDS:
                return
            write = self._log.warning if verdict.action is Action.REFUSE else self._log.error
            write(verdict.reason, **log_fields(peer))
        self._met_at[key] = trio.current_time()

    def forget(self, rule: str) -> None:
        """Drop the refusals by a rule that no longer applies, so that its advice ends at once."""
        self._met_at = {key: at for key, at in self._met_at.items() if key[0].rule != rule}

    def _forget_silent(self) -> None:
        since = trio.current_time() - self._silence
        self._met_at = {key: at for key, at in self._met_at.items() if at >= since}


def log_fields(peer: Peer) -> dict[str, object]:
    """What tells an operator which machine is meant."""
    fields = {"remote_peer_id": f"{peer.id:x}", "remote_peer_urls": list(peer.shown_urls)}
    return {**fields, "remote_host": peer.host} if peer.host else {**fields}
