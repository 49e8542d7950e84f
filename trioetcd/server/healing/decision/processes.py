"""The rules that let only one process speak for a member.

Two processes under one id have two votes.  In a cluster of A, B and C, the old machine of A could
form a majority with B, and its new machine another with C.  The member list says which process
counts: the one at the member's peer URL.  The other one is a *twin*.  It records that in its data
directory, and says so in every call.  Even a member that has never met both processes then refuses
the twin while the real member is down.

A member that has lost its log is *healed*: a leader sends it a snapshot, and it votes again.  If
its old disk then turns up, the healed process counts, because only it has the later entries.

Each rule compares this member (`own`) with a caller (`peer`).  It returns a verdict, or a question
after whose answer it runs again, or None if it has no objection.  A *standing* is what a member
says about itself, including `process`, a random ID that differs after each startup.  Two facts say
who really is at the caller's listed URLs: `peer.process_at_urls` is the process that was last seen
there, and `peer.responders` are those that respond there when this member asks.

Pure.
"""

from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.urls import share_address
from trioetcd.server.healing.decision.facts import Own, Peer
from trioetcd.server.healing.decision.remedies import IF_MAJORITY_IS_LOST
from trioetcd.server.healing.decision.verdict import Action, Question, Verdict, ask, refuse
from trioetcd.server.peer.protocol import Objection, Twin, UnlistedURL
from trioetcd.wire.errors import Refused, Status

_ABSTAINS = "one of the two members abstains: its log is incomplete"
_OUTDATED = "another process was healed under the caller's name, or its disk is an older copy"
_TWIN_REFUSED = (
    "refused a second process that runs under the ID of another member: if the member has moved "
    "there, run `trioetcd ctl member update`, and then stop its old machine; otherwise stop that "
    "process, and to make it a clone, see `trioetcd manual copies 'Clone a data directory'`"
)
_TWIN_NEEDS_LEADER = (
    "this data directory has run as a second process of its member, and may lack that member's "
    "writes, so it takes part only once the other voters have a leader: start and connect them; "
    f"other such copies count as lost, and {IF_MAJORITY_IS_LOST}"
)
_OLD_MACHINE_REFUSED = (
    "refused a member that does not respond at its listed peer URL: if this is the old machine of "
    "a member that has moved, stop it; otherwise start it with its listed URL in "
    "--initial-advertise-peer-urls"
)
_UNCONFIRMED = "the caller knows of a healing that this member does not, but has no leader"
_LATER_MACHINE_REFUSED = (
    "refused a member without a leader, according to which this member's disk is an earlier copy: "
    "if the cluster was rolled back on purpose, start that member with an empty data directory, "
    "which gives up the writes that only it has"
)


def check_address(own: Own, peer: Peer) -> Verdict | None:
    """Refuse a caller if there is evidence of a second process under its id.

    The process that responds at the listed URL is the member.  But members must also work where
    only one side can dial, as with a stale DNS record, and a member may restart at a new address
    before its `member update`.  So silence at the listed URL refuses no caller by itself.  A copy
    whose original is down is therefore accepted, as in etcd; docs/guarantees.md admits that.

    A caller that advertises the listed URL is dialed only if another process was seen there.
    """
    listed, theirs = own.membership.members.get(peer.id), peer.standing
    if theirs.is_twin:
        return _check_known_twin(own, peer)
    if listed is None or own.listing is None:
        return None  # this member's list is from before one of the two was added
    if theirs.process and theirs.process == peer.process_at_urls:
        return None  # the link has reached this very process at the listed URL
    is_advertised = share_address(listed.peer_urls, peer.urls)
    if not is_advertised and _has_other_url_by_right(own, peer, listed):
        return None
    is_twin = own.knows_as_twin(peer)
    # The link is connected to another process at the listed URL.
    is_contested = peer.process_at_urls and peer.id in own.connected
    if is_advertised and not (is_twin or is_contested):
        return None
    if peer.responders is None:
        return ask(Question.RESPONDERS)
    if theirs.process in peer.responders:
        return None
    # A twin stays one while the real member restarts; otherwise it would take that member's place.
    if peer.responders or is_twin:
        return refuse("twin", Twin(), _TWIN_REFUSED)
    # From here on, no process responds at the listed URL.
    if is_advertised:
        return None
    if _is_left_behind(peer, listed):
        return refuse("unlisted-url", UnlistedURL(listed.peer_urls), _OLD_MACHINE_REFUSED)
    return Verdict(Action.ACCEPT, reason=takes_part_unlisted(listed))


def _check_known_twin(own: Own, peer: Peer) -> Verdict | None:
    """Let a twin back in once it responds at the listed URL, and a leader can bring it up to date.

    It lacks what the other process has acknowledged.  Without a leader, this member may lack those
    writes, too, or may have missed the `member update` that has taken the URL away.  That cannot
    happen with two voters, because every quorum includes both.
    """
    if peer.id in own.membership.members:
        if peer.responders is None:
            return ask(Question.RESPONDERS)
        if peer.standing.process in peer.responders:
            is_current = own.active_leader or len(own.standing.voters) <= 2
            return None if is_current else refuse("twin", _TWIN_NEEDS_LEADER)
    return refuse("twin", Twin(), _TWIN_REFUSED)


def weigh_twin_objection(own: Own, peer: Peer) -> Verdict | None:
    """Believe only a listed member: to the members of a clone, its original is the twin."""
    if peer.objection is Objection.TWIN and peer.id in own.membership.members:
        return Verdict(Action.STAY_OUT, "twin", str(Twin()))
    return None


def takes_part_unlisted(listed: Member) -> str:
    """The warning about a process that neither advertises its listed URLs nor responds there."""
    return (
        f"member {listed.id:x} takes part from an unlisted peer URL, and does not respond at "
        f"{','.join(listed.peer_urls)}: if it has moved, run `trioetcd ctl member update "
        f"{listed.id:x} --peer-urls=URL`; if it is any other copy, stop it"
    )


def _has_other_url_by_right(own: Own, peer: Peer, listed: Member) -> bool:
    """Whether a `member update` explains why the caller is not at the URL that this member lists.

    This member may have missed the update.  The caller then has a later list, with another URL.  An
    old machine cannot claim that, because no list after the move has its URL.

    Or the caller has not been restarted since the update, as when all members are updated first.
    It has then been the member all along, and stays it until a process responds at the new URL.
    An old machine that is started again after the move cannot claim that, because a restart clears
    `is_moving`.
    """
    theirs = peer.standing
    has_other_list = theirs.has_listed_url or _lists_itself_elsewhere(peer, listed)
    has_later_list = has_other_list and theirs.commit > own.standing.commit
    is_replaced = peer.process_at_urls or own.knows_as_twin(peer)
    return has_later_list or (theirs.is_moving and not is_replaced)


def _lists_itself_elsewhere(peer: Peer, listed: Member) -> bool:
    return bool(peer.listed_urls) and not share_address(peer.listed_urls, listed.peer_urls)


def _is_left_behind(peer: Peer, listed: Member) -> bool:
    """Whether the caller's own member list shows that its member has moved on without it.

    An old machine that was stopped before the `member update` still lists the old URL.  One that
    was stopped afterwards remembers the URL that the update took away, and runs there.  A
    process that names no listed URLs cannot show that it belongs here, and counts as left behind.
    """
    is_at_former_url = peer.is_at_former_url or share_address(peer.standing.former_urls, peer.urls)
    return not peer.listed_urls or _lists_itself_elsewhere(peer, listed) or is_at_former_url


def check_healing(own: Own, peer: Peer) -> Verdict | None:
    """Refuse a process that waits to be healed, or whose member has been healed in another one.

    Before a leader heals a member, it records the first index that is not committed yet.  It then
    commits an entry, and sends a snapshot.  So the healed process has reached the recorded index,
    and no earlier process has.  docs/internals/recovery.md has the whole argument.
    """
    if peer.standing.abstains:
        return refuse("abstains", _ABSTAINS)
    if peer.standing.commit < own.standing.healed_at.get(peer.id, 0):
        return refuse("outdated", Refused(Status.FAILED_PRECONDITION, _OUTDATED))
    return None


def check_own_healing(own: Own, peer: Peer) -> Verdict | None:
    """Give way if this process is the outdated one, which all others refuse in `check_healing`.

    A caller without a leader may be the one machine that was left out when its cluster was rolled
    back.  A member with a leader takes no record of a healing from it, neither about itself nor
    about others.  If the record is a real one, the caller soon follows that leader, and is heard.
    """
    records, known = peer.standing.healed_at, own.standing.healed_at
    is_outdated = not own.abstains and own.standing.commit < records.get(own.id, 0)
    has_news = any(
        index > known.get(member, 0) and not own.membership.is_removed(member)
        for member, index in records.items()
    )
    if own.active_leader and not peer.standing.leader and (is_outdated or has_news):
        return refuse("outdated", _UNCONFIRMED, _LATER_MACHINE_REFUSED if is_outdated else "")
    reason = (
        "its disk is older than its last healing: it is an earlier copy, or another process runs "
        "under its name"
    )
    return Verdict(Action.GIVE_WAY, "outdated", reason) if is_outdated else None


def check_own_abstention(own: Own, peer: Peer) -> Verdict | None:
    """A member that abstains must seem offline, or `member remove` would count on its vote."""
    return refuse("abstains", _ABSTAINS) if own.abstains else None
