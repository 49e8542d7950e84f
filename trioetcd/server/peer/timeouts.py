"""Timeouts between members, derived from the election timeout.

An operator sets the election timeout well above the round-trip time.  So a timeout that covers
round trips must grow with it, or work on a slow network is abandoned and restarted forever.
Source: etcd server/config/config.go (PeerDialTimeout, ReqTimeout, BootstrapTimeoutEffective).
"""

from dataclasses import dataclass


@dataclass(frozen=True)
class PeerTimeouts:
    """All values are seconds."""

    election: float

    @property
    def connect(self) -> float:
        """For TCP, TLS and HTTP/2's settings together.  etcd allows 1 + election for TCP alone."""
        return 1.0 + 2 * self.election

    @property
    def redial(self) -> float:
        """Replaces `connect` at a peer URL that has failed before, if a tunnel is available."""
        return self.ping / 2

    @property
    def identify(self) -> float:
        """For a look at a peer URL, for which a caller waits within its own `connect`."""
        return self.connect / 2

    @property
    def request(self) -> float:
        """For one RPC; the same as a client's request timeout."""
        return 5.0 + 2 * self.election

    @property
    def bootstrap(self) -> float:
        """For a new member to ask the others about itself.  A first startup may wait so long."""
        return max(1.0, 2 * self.election - 1.0)

    @property
    def join_progress(self) -> float:
        """For `--join` to make progress; covers elections and the strict check's five seconds."""
        return 3 * self.request

    @property
    def silence(self) -> float:
        """After which all members have closed their connections to one that fell silent."""
        return 3 * self.ping + self.pong

    @property
    def proposal(self) -> float:
        """Age at which an unsent proposal is dropped: its client's request is about to time out."""
        return self.request - 2.0

    @property
    def ping(self) -> float:
        """Idle time before a dialing member pings."""
        return max(0.5, self.election)

    @property
    def pong(self) -> float:
        """For the response to a ping.  Elections do not wait for it.

        Members that are short of CPU respond late, and a new connection would cost them several
        such round trips.  etcd allows five seconds of silence in each direction.
        """
        return 5.0 + self.ping

    @property
    def server(self) -> float:
        """For the TLS handshake at the peer port, between its pings, and for their responses."""
        return max(10.0, 2 * self.election)

    @property
    def etcd_stream(self) -> float:
        """Silence after which a stream from an etcd member is closed; etcd's value at least."""
        return max(5.0, 2 * self.election)

    @property
    def stall(self) -> float:
        """For entries or a snapshot to make any progress, and for a ping behind them."""
        return max(30.0, 3 * self.election)
