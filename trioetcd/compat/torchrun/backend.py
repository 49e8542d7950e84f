"""torch's `RendezvousBackend`: one value that the agents change by compare-and-swap."""

from torch.distributed.elastic.rendezvous.dynamic_rendezvous import RendezvousBackend

from trioetcd.compat.torchrun.run import STATE, Run


class Backend(RendezvousBackend):
    """The state of a run's rendezvous.  The fencing token is the revision of its last change."""

    def __init__(self, run: Run) -> None:
        self._run = run

    @property
    def name(self) -> str:
        return "etcd-v3"

    def get_state(self) -> tuple[bytes, int] | None:
        found = self._run.get(STATE)
        return (found.value, found.mod_revision) if found else None

    def set_state(self, state: bytes, token: object = None) -> tuple[bytes, int, bool] | None:
        """Write the state if `token` is current.  The result's flag says whether it was written."""
        if isinstance(token, int | None) and (revision := self._run.swap(STATE, token or 0, state)):
            return state, revision, True
        current = self.get_state()
        return (*current, False) if current else None
