"""Whether a client still works: not after it was closed, and not in a forked child."""

from trioetcd.process import forks

FORKED = "this client belongs to the parent process: open another one in the child process"


class Lifetime:
    """Shared by a client and all that it has made, so that nothing outlives it unnoticed."""

    def __init__(self) -> None:
        self.is_closed = False
        self.process_flag = forks.process_flag()

    @property
    def is_foreign(self) -> bool:
        """Whether this is a forked child, and the connections are its parent's."""
        return not self.process_flag[0]

    @property
    def has_ended(self) -> bool:
        return self.is_closed or not self.process_flag[0]

    def require_own_process(self) -> None:
        """Raises RuntimeError in a forked child."""
        if not self.process_flag[0]:
            raise RuntimeError(FORKED)
