"""torchrun's rendezvous backend `etcd-v3`.  `trioetcd manual torchrun` shows its guide.

torchrun runs one *agent* on each machine.  In a *round* of the rendezvous, the agents agree on
their ranks, and then start their workers.  A *run* is one use of a job's id, with all its rounds.

Only `backend`, `store` and `handler` need torch, whose interfaces they implement.  torch loads this
module whichever backend a program uses, so it imports nothing until `etcd-v3` is chosen.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from torch.distributed.elastic.rendezvous import RendezvousHandler, RendezvousParameters


def handler_creator() -> Callable[[RendezvousParameters], RendezvousHandler]:
    """The entry point in the group `torchrun.handlers`."""
    return _create_handler


def _create_handler(parameters: RendezvousParameters) -> RendezvousHandler:
    from trioetcd.compat.torchrun.handler import Handler

    return Handler(parameters)
