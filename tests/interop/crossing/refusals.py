"""What a command or a call needs from a setup, and how it is refused without that."""

from enum import Flag, auto

from tests.interop.crossing.setups import Setup


class Needs(Flag):
    NOTHING = 0
    WRITE = auto()  # the permission, which is enough to delete
    SPACE = auto()
    PUT = WRITE | SPACE
    ROOT = auto()
    RENEWAL = auto()  # newer servers ask for WRITE
    COMPACTION = auto()  # newer servers ask for ROOT
    OLD_REVISIONS = auto()
    TIMES = auto()
    QUOTAS = auto()
    STREAMS = auto()


def refusals(needs: Needs, setup: Setup) -> list[str]:
    """Patterns, one of which the error must match; none if the work must succeed."""
    is_ours, lacks_http = setup.server == "trioetcd", setup.route.endswith(("proxy", "grpc_only"))
    reaches_ours = is_ours and setup.route != "etcd_proxy"
    table = {
        Needs.WRITE: (setup.user == "reader", "permission denied"),
        Needs.SPACE: (setup.state == "nospace", "database space exceeded"),
        Needs.ROOT: (setup.user in ("writer", "reader"), "permission denied"),
        Needs.RENEWAL: (setup.user == "reader", "permission denied"),
        Needs.COMPACTION: (setup.user in ("writer", "reader"), "permission denied"),
        Needs.OLD_REVISIONS: (setup.state == "compacted", "compacted"),
        Needs.TIMES: (not is_ours or lacks_http, "give a revision"),
        Needs.QUOTAS: (not reaches_ours, "quotas need"),
        Needs.STREAMS: (not reaches_ours, "Unimplemented"),
    }
    return [text for need, (is_lacking, text) in table.items() if need in needs and is_lacking]


def may_succeed(needs: Needs, setup: Setup) -> bool:
    """Where etcd takes part, some refusals depend on its release and on the member."""
    if setup.server != "trioetcd":
        needs &= ~(Needs.TIMES | Needs.STREAMS | Needs.RENEWAL | Needs.COMPACTION)
    return not refusals(needs, setup)


def is_supported(needs: Needs, setup: Setup) -> bool:
    """etcd 3.5.1's proxy renews leases without a token, and hides the refusal; see migration.md."""
    return not (Needs.RENEWAL in needs and setup.route == "etcd_proxy" and setup.user != "nobody")
