"""The result of a startup's decision: what the member does, by which rule, and why."""

from dataclasses import KW_ONLY, dataclass
from enum import Enum

from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.healing.identity import Identity


class Action(Enum):
    """The values begin the sentence that the member logs."""

    BOOTSTRAP = "bootstrapping as an initial member"
    JOIN = "joining the cluster"
    RESUME = "resuming"
    RECOVER = "recovering this member's data"
    FORCE = "forcing a new cluster of this member alone"
    WAIT = "waiting to start"
    REFUSE = "refusing to start"


@dataclass(frozen=True)
class Plan:
    action: Action
    rule: str  # the row in docs/internals/startup.md
    reason: str  # for WAIT and REFUSE, with what the operator can do about it
    _: KW_ONLY
    is_warning: bool = False  # an orderly startup never comes to this
    identity: Identity | None = None  # to join or recover under; None if a join has to request it
    lost_log: str = ""  # why RECOVER needs a new log; empty if only the database is damaged

    def __str__(self) -> str:
        return f"{self.action.value}, because {self.reason}"


def unless_cluster_runs(settings: NodeSettings) -> str:
    """Advice for a damaged member that has no peers only because it is forced."""
    advice = "; if its cluster still runs, start it without --force-new-cluster instead"
    return advice if settings.force_new_cluster else ""
