"""CommandFailed, which aborts a command with a message, and the exit statuses.

Source: etcd pkg/cobrautl/error.go.
"""

from enum import IntEnum

# Of `serve`, after `ReplacementRefused`; EX_CONFIG in sysexits.h.  The unit does not restart it.
REPLACEMENT_REFUSED_STATUS = 78


class Exit(IntEnum):
    """Exit statuses, as etcdctl and etcdutl return them."""

    OK = 0
    ERROR = 1
    BAD_CONNECTION = 2
    INVALID_INPUT = 3
    UNCONFIRMED = 3  # a snapshot was saved, but may not be the cluster's state; etcdctl returns 0
    BAD_FEATURE = 4  # a value that a flag does not accept
    INTERRUPTED = 5
    DIFFERS = 6  # `apply --check` has found a difference; etcdctl has no such command
    BAD_ARGUMENTS = 128


class CommandFailed(Exception):
    """Aborts the command; `text` is printed after "Error: ", unless it is empty."""

    def __init__(self, text: str, status: int = Exit.ERROR) -> None:
        super().__init__(text)
        self.text = text
        self.status = status


class Misused(CommandFailed):
    """The command does not accept these arguments."""

    def __init__(self, text: str) -> None:
        super().__init__(text, Exit.BAD_ARGUMENTS)
