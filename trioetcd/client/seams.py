"""What our commands, servers and tests replace in a client.  It is not for other programs."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from random import Random

    from trioetcd.client.transport.known_cluster import KnownCluster
    from trioetcd.wire.grpc.client.channel import ChannelOptions
    from trioetcd.wire.net.network import Network


@dataclass(frozen=True)
class ClientSeams:
    """The `_seams` of `open_client`.  None selects what a program gets."""

    network: Network | None = None
    options: ChannelOptions | None = None
    rng: Random | None = None
    known_cluster: KnownCluster | None = None  # for `sync_endpoints`; it outlives the client
