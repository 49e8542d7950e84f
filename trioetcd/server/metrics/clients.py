"""Metrics of the clients that are in trouble.  They name none: `/metrics` needs no login."""

from typing import TYPE_CHECKING

import trio

from trioetcd.server.metrics.families import Family, gauge

if TYPE_CHECKING:
    from trioetcd.server.api.roster.connections import Roster


async def families(roster: Roster) -> list[Family]:
    callers = await roster.survey()
    expiries = [one.certificate.expires for one in callers if not one.refusal]
    return [
        gauge(
            "trioetcd_client_certificate_expiry_timestamp_seconds",
            "When the first valid certificate of a connected client expires, in Unix seconds.",
            min(filter(None, expiries), default=None),
        ),
        gauge(
            "trioetcd_clients_with_invalid_certificate",
            "Connected clients whose certificate would be rejected at their next connection.",
            len({(one.host, one.certificate) for one in callers if one.refusal}),
        ),
        gauge(
            "trioetcd_clients_locked_out",
            "Clients that used to work, and whose latest attempt was recently rejected.",
            roster.rejections.count_locked_out(trio.current_time()),
        ),
    ]
