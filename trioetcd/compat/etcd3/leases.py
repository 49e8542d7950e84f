"""The lease objects that `Etcd3Client.lease` returns."""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Protocol, cast

if TYPE_CHECKING:
    from trioetcd.wire.pb.etcdserverpb import LeaseKeepAliveResponse, LeaseTimeToLiveResponse


class LeaseClient(Protocol):
    """The methods of the client that a lease calls."""

    def refresh_lease(self, lease_id: int) -> Iterator[LeaseKeepAliveResponse]: ...
    def revoke_lease(self, lease_id: int) -> None: ...
    def get_lease_info(self, lease_id: int) -> LeaseTimeToLiveResponse: ...


class Lease:
    """A lease, which expires after `ttl` seconds unless the program calls `refresh`."""

    def __init__(self, lease_id: int, ttl: int, etcd_client: LeaseClient | None = None) -> None:
        self.id = lease_id
        self.ttl = ttl
        self.etcd_client = cast(LeaseClient, etcd_client)

    def refresh(self) -> "list[LeaseKeepAliveResponse]":
        """Restart the TTL.  The list has one response, whose `TTL` is 0 if the lease is gone."""
        return [*self.etcd_client.refresh_lease(self.id)]

    def revoke(self) -> None:
        """End the lease, and delete its keys."""
        self.etcd_client.revoke_lease(self.id)

    @property
    def remaining_ttl(self) -> int:
        """The seconds until the lease expires; -1 if it is gone."""
        return self.etcd_client.get_lease_info(self.id).TTL

    @property
    def granted_ttl(self) -> int:
        """The TTL in seconds, as the server reports it."""
        return self.etcd_client.get_lease_info(self.id).grantedTTL

    @property
    def keys(self) -> Sequence[bytes]:
        """The keys that are attached to the lease."""
        return self.etcd_client.get_lease_info(self.id).keys
