"""The rules that let only one process speak for a member.

Two processes under one id have two votes.  In a cluster of A, B and C, the old machine of A could
form a majority with B, and its new machine another with C.  The member list says which process
counts: the one at the member's peer URL.

A member that has lost its log is *healed*: a leader sends it a snapshot, and it votes again.  If
its old disk then turns up, the healed process counts, because only it has the later entries.

Pure.
"""

from __future__ import annotations

from trioetcd.actors.cluster.urls import share_url
from trioetcd.server.healing.decision.facts import Own, Peer
from trioetcd.server.healing.decision.verdict import Action, Question, Verdict, ask, refuse
from trioetcd.server.peer.protocol import UnlistedURL
from trioetcd.wire.errors import Refused, Status

_ABSTAINS = "one of the two members abstains: its log is incomplete"
_OUTDATED = "another process was healed under the caller's name, or its disk is an older copy"
_TWIN = (
    "another process runs as this member at its listed peer URL: if this is the old machine of a "
    "member that has moved, stop it; if it is a clone, start it once with --force-new-cluster"
)


def check_address(own: Own, peer: Peer) -> Verdict | None:
    """Refuse a caller that runs at another address than its member, such as a clone.

    Dialing the listed URL gives the proof, but members must also work where only one side can
    dial, as with a stale DNS record.  So this member takes the caller's word, unless it has seen
    another process at that URL.  A caller that advertises a wrong URL is accepted if it responds
    at the listed one, since etcd ignores --initial-advertise-peer-urls after the first startup.

    The caller's word is enough after a move, because the old machine advertises the old URL.  Two
    machines that advertise the same URL may go unnoticed, which docs/guarantees.md admits.
    """
    listed, theirs = own.membership.members.get(peer.id), peer.standing
    if listed is None or own.listing is None:
        return None  # this member's list is from before one of the two was added
    if theirs.process and theirs.process == peer.process_at_urls:
        return None
    is_advertised = share_url(listed.peer_urls, peer.urls)
    if not is_advertised and _has_other_url_by_right(own, peer):
        return None
    is_twin = theirs.process in own.twins
    is_contested = peer.process_at_urls and peer.id in own.connected
    if is_advertised and not (is_twin or is_contested):
        return None
    if peer.responders is None:
        return ask(Question.RESPONDERS)
    if theirs.process in peer.responders:
        return None
    # A twin stays one while the real member restarts; otherwise it would take that member's place.
    if peer.responders or is_twin:
        reason = "refused a second process that runs under the ID of another member"
        return refuse("twin", Refused(Status.FAILED_PRECONDITION, _TWIN), reason)
    return None if is_advertised else refuse("unlisted-url", UnlistedURL(listed.peer_urls))


def _has_other_url_by_right(own: Own, peer: Peer) -> bool:
    """Whether a `member update` explains why the caller is not at the URL that this member lists.

    This member may have missed the update.  The caller then has a later list, with the URL that it
    advertises.  An old machine cannot claim that, because no list after the move has its URL.

    Or the caller has not been restarted since the update, as when all members are updated first.
    It has then been the member all along, and stays it until a process responds at the new URL.
    An old machine that is started again after the move cannot claim that, because a restart clears
    `is_moving`.
    """
    theirs = peer.standing
    has_later_list = theirs.has_listed_url and theirs.commit > own.standing.commit
    return has_later_list or (theirs.is_moving and not peer.process_at_urls)


def check_healing(own: Own, peer: Peer) -> Verdict | None:
    """Refuse a process that waits to be healed, or whose member has been healed in another one.

    Before a leader heals a member, it records the first index that is not committed yet.  It then
    commits an entry, and sends a snapshot.  So the healed process has reached the recorded index,
    and no earlier process has.  docs/internals/recovery.md has the whole argument.
    """
    if peer.standing.token:  # its request to be healed
        return refuse("abstains", _ABSTAINS)
    if peer.standing.commit < own.standing.healed_at.get(peer.id, 0):
        return refuse("outdated", Refused(Status.FAILED_PRECONDITION, _OUTDATED))
    return None


def check_own_healing(own: Own, peer: Peer) -> Verdict | None:
    """Give way if this process is the outdated one, which all others refuse in `check_healing`."""
    if own.abstains or own.standing.commit >= peer.standing.healed_at.get(own.id, 0):
        return None
    reason = (
        "its disk is older than its last healing: it is an earlier copy, or another process runs "
        "under its name"
    )
    return Verdict(Action.GIVE_WAY, "outdated", reason)


def check_own_abstention(own: Own, peer: Peer) -> Verdict | None:
    """A member that abstains must seem offline, or `member remove` would count on its vote."""
    return refuse("abstains", _ABSTAINS) if own.abstains else None
