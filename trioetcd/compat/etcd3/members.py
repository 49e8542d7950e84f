"""The member objects that `Etcd3Client.members` yields, and their alarms."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Protocol, cast


@dataclass(eq=False)
class Alarm:
    """An active alarm."""

    alarm_type: int  # `etcdrpc.NOSPACE` or `etcdrpc.CORRUPT`
    member_id: int


class MemberClient(Protocol):
    """The methods of the client that a member calls."""

    def update_member(self, member_id: int, peer_urls: Sequence[str]) -> None: ...
    def remove_member(self, member_id: int) -> None: ...
    def list_alarms(self, member_id: int) -> Iterator[Alarm]: ...


class Member:
    """A member of the cluster.  `name` and `client_urls` are empty until it has started."""

    def __init__(
        self,
        id: int,
        name: str,
        peer_urls: Sequence[str],
        client_urls: Sequence[str],
        etcd_client: MemberClient | None = None,
    ) -> None:
        self.id = id
        self.name = name
        self.peer_urls = peer_urls
        self.client_urls = client_urls
        self._etcd_client = cast(MemberClient, etcd_client)

    def update(self, peer_urls: Sequence[str]) -> None:
        """Change the URLs at which other members reach this one.  This object keeps the old."""
        self._etcd_client.update_member(self.id, peer_urls)

    def remove(self) -> None:
        """Remove the member permanently."""
        self._etcd_client.remove_member(self.id)

    @property
    def active_alarms(self) -> Iterator[Alarm]:
        """The result of `list_alarms` for this member."""
        return self._etcd_client.list_alarms(self.id)

    def __str__(self) -> str:
        return f"Member {self.id}: peer urls: {self.peer_urls}, client urls: {self.client_urls}"
