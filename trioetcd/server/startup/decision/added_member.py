"""The decision of a member without data that has `--initial-cluster-state=existing`.

An operator has run `member add` for it, so it looks for itself in the peers' member lists.  The
reasons for a refusal are etcd's.  Pure.
"""

from trioetcd.actors.cluster.join_checks import differences
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.peer.timeouts import PeerTimeouts
from trioetcd.server.startup.decision.own_member import (
    ASKING,
    join_as,
    recover_as,
    started_member,
)
from trioetcd.server.startup.plan import Action, Plan
from trioetcd.server.startup.survey import Survey


def decide_as_added_member(settings: NodeSettings, survey: Survey) -> Plan:
    """The first list that has this member decides: it recovers if it has run, and else joins.

    It is refused only once the survey is complete, and waits for a while if DNS may be the cause.
    """
    refusal = lookup_error = ""
    for peer, view in survey.views.items():
        if not view.members:
            continue
        aliases = survey.responses[peer].aliases
        configured = {
            name: tuple(aliases.urls.get(url, url) for url in urls)
            for name, urls in settings._bootstrap_cluster.items()
        }
        own = started_member(view, settings)
        difference = differences(view, configured, settings.name)
        if own is None and not difference:
            own = view.member_at(configured[settings.name])
        if own is not None:
            return recover_as(settings, view, own) if own.has_published else join_as(view, own)
        # This peer may just not have applied the addition yet, so the other lists still count.
        refusal, lookup_error = refusal or difference, lookup_error or aliases.error
    if not survey.is_complete:
        return ASKING
    if lookup_error:
        refusal += f", and a DNS lookup has failed ({lookup_error})"
        if not _is_overdue(settings, survey):
            reason = f"{refusal}: correct the DNS record, or the name in --initial-cluster"
            return Plan(Action.WAIT, "missing-members", reason)
    if refusal:
        return Plan(Action.REFUSE, "cannot-join", refusal)
    return _without_member_list(settings, survey)


def _without_member_list(settings: NodeSettings, survey: Survey) -> Plan:
    unreachable = (
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from "
        "the given URLs"
    )
    if _is_overdue(settings, survey) or not survey.responses:
        return Plan(Action.REFUSE, "cannot-join", unreachable)
    errors = ", ".join(f"{url} ({survey.error_at(url)})" for url in survey.responses)
    reason = f"{unreachable}: {errors}; start a member there, or correct --initial-cluster"
    return Plan(Action.WAIT, "missing-members", reason)


def _is_overdue(settings: NodeSettings, survey: Survey) -> bool:
    return survey.seconds > PeerTimeouts(settings.election_timeout).join_progress
