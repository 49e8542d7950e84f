"""Why a member's data cannot be converted.  Causes that have the same remedy share a class."""


class CannotMove(Exception):
    """The member's data cannot be converted.  The message states only the cause."""


# -- The member's files


class NoLog(CannotMove):
    """The directory of the log has no segments."""


class LogAtMountPoint(CannotMove):
    """The directory of the log cannot be replaced."""


class NotSetAside(CannotMove):
    """A directory is missing, and nothing shows that its replacement is complete."""

    def __init__(self, directory: str, replacement: str) -> None:
        super().__init__(
            f"{directory} is missing, but no migration has set it aside, so {replacement} may be "
            "incomplete or outdated"
        )
        self.directory = directory
        self.replacement = replacement


class FileLost(CannotMove):
    """etcd's database and log do not fit together, because a part of them is lost."""


class LogDoesNotContinue(CannotMove):
    """The log cannot be applied to the database, which the member can change by running."""


class UncommittedTail(CannotMove):
    """The log ends with requests that other members may lack, and the new cluster has several."""


# -- What trioetcd cannot keep


class V2KeysInSnapshot(CannotMove):
    """The newest snapshot of the log has keys of the v2 API."""


class V2KeysInLog(CannotMove):
    """The log has a `request` for a key of the v2 API, such as "PUT /1/a"."""

    def __init__(self, request: str) -> None:
        super().__init__(f"the log holds a request of the v2 API: {request}")
        self.request = request


# -- What etcd cannot keep


class UnappliedLog(CannotMove):
    """trioetcd has to apply more of the log before etcd can continue it."""


class HasQuotas(CannotMove):
    """The cluster has quotas."""


class HasReplicas(CannotMove):
    """The cluster has read replicas."""


class MalformedVersion(CannotMove):
    """The target's version cannot be parsed."""


class UnsupportedVersion(CannotMove):
    """The target is too old or too new."""

    def __init__(self, version: str) -> None:
        super().__init__(f"etcd {version} is not supported")
        self.version = version


class NeedsDowngrade(CannotMove):
    """Other members may be running with a cluster version above the `target`, such as "3.5"."""

    def __init__(self, cluster_version: str, target: str) -> None:
        super().__init__(
            f"the cluster's version is {cluster_version}, and etcd {target} cannot join a newer "
            "cluster"
        )
        self.target = target
