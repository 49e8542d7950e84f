"""The roster as the response of Monitor.Clients, for `ctl clients` and `ctl doctor`."""

import math
from heapq import nsmallest

import trio

from trioetcd.server.api.roster.connections import Caller, Roster
from trioetcd.wire.pb import monitorpb
from trioetcd.wire.tls.presented import Presented

MAX_LISTED = 1000  # rows of connections


async def report(roster: Roster) -> monitorpb.ClientsResponse:
    """The response without its header."""
    found = await roster.survey()
    rejections, now = roster.rejections, trio.current_time()
    to_unix = roster.unix_seconds() - now
    response = monitorpb.ClientsResponse(
        time=int(now + to_unix),
        rejected_since=int(rejections.complete_since(now) + to_unix),
        omitted=max(len(found) - MAX_LISTED, 0),
    )
    for caller in nsmallest(MAX_LISTED, found, key=_urgency):
        response.connected.add(
            user=caller.user,
            host=caller.host,
            address=found[caller].address,
            connections=found[caller].count,
            certificate=_message(caller.certificate),
            refusal=caller.refusal,
        )
    for row in rejections.recent(now):
        response.rejected.add(
            user=row.attempt.user,
            address=row.attempt.host,
            certificate=_message(row.attempt.certificate),
            reason=row.attempt.reason,
            count=row.count,
            first=int(row.first + to_unix),
            last=int(row.last + to_unix),
            is_locked_out=rejections.is_locked_out(row, now),
            call=row.call,
            has_lost_permission=roster.has_lost_permission(row, now),
        )
    return response


def _urgency(caller: Caller) -> tuple[bool, float, bool]:
    """The rows that are left out are those without trouble, and of those the anonymous ones."""
    return not caller.refusal, caller.certificate.expires or math.inf, not caller.user


def _message(certificate: Presented) -> monitorpb.Certificate | None:
    return monitorpb.Certificate(**certificate._asdict()) if any(certificate) else None
