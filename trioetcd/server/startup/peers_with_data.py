"""Lets a member without data remember, across restarts, which of its peers have data.

Such a member bootstraps a new cluster if no peer reports an existing one.  After a power failure it
may well start before its peers do.  So it keeps their URLs in `member/identity`, which is otherwise
unused in an empty directory, until it has their data.

The record counts only for the cluster that the member would have bootstrapped when it was written.
An operator who changes the initial members or the token, or forces the member, has decided anew.
"""

from contextlib import suppress
from dataclasses import replace

from trioetcd.actors.wal.disk import DiskFull
from trioetcd.server.errors import as_start_error
from trioetcd.server.healing.evidence import PeersWithData
from trioetcd.server.healing.identity import Identity, read_identity, store_identity
from trioetcd.server.startup.actions import Situation
from trioetcd.server.startup.decision.initial_member import InitialCluster
from trioetcd.server.startup.disk_state import Condition
from trioetcd.server.startup.plan import Action, Plan
from trioetcd.server.startup.survey import Survey


class PeersWithDataRecord:
    """The record during one startup.  All methods block."""

    def __init__(self, situation: Situation) -> None:
        settings = self._settings = situation.settings
        self._disk, self._path = situation.directory.disk, situation.directory.paths.identity
        is_empty = situation.state.condition is Condition.EMPTY
        self.could_bootstrap = is_empty and not (settings.join or settings.joins)
        stored = read_identity(self._disk, self._path) if self.could_bootstrap else None
        self._identity = stored or Identity(0, 0)  # its log and its database may be put back
        self._saved = self._identity.evidence.peers_with_data

    def urls(self) -> tuple[str, ...]:
        """The peers that had data when this member last asked them."""
        if self._saved is None or self._settings.force_new_cluster:
            return ()
        return self._saved.urls if self._saved == self._record_of(self._saved.urls) else ()

    def update(self, survey: Survey, plan: Plan) -> Plan:
        """Save what the survey has found, unless the plan creates a log.  Raises StartError.

        A member that recovers writes the file itself, so the returned plan carries the record.
        """
        if not self.could_bootstrap:
            return plan
        is_blocked = plan.rule == "missing-members"
        urls = {*survey.peers_with_data, *(survey.unreachable_callers if is_blocked else ())}
        record = self._record_of(tuple(sorted(urls)))
        identity = plan.identity or self._identity
        identity = replace(identity, evidence=replace(identity.evidence, peers_with_data=record))
        if plan.action is Action.RECOVER:
            return replace(plan, identity=identity)
        if plan.action in (Action.WAIT, Action.REFUSE) and record not in (None, self._saved):
            with as_start_error(), suppress(DiskFull):  # the next decision tries again
                store_identity(self._disk, self._path, identity.encode())
                self._saved = record
        return plan

    def _record_of(self, urls: tuple[str, ...]) -> PeersWithData | None:
        return PeersWithData(InitialCluster(self._settings).id, urls) if urls else None
