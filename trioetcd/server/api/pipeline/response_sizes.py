"""How much each method may return: what its calls reserve in their connection's `Backlog`.

A method that is not listed counts as a list, so none can be registered without back-pressure.
Tests: tests/server/api/pipeline/test_response_sizes.py calls each method and reads nothing.
"""

from trioetcd.wire.back_pressure.backlog import LIST_BYTES, SHORT_BYTES, VALUE_BYTES

SMALL_BYTES = 4096  # a get whose value is no longer counts as returning little

_SIZES = {
    # By the request: the handler asks for admission once it has counted the values.
    "Range Put DeleteRange Txn LeaseTimeToLive LeaseLeases UserGet MemberList": 0,
    # Streams that last, and that wait for their own unsent bytes.
    "Watch LeaseKeepAlive Observe ServerReflectionInfo": 0,
    # Little, or no more than the request.  Some wait for other calls, and must reserve nothing.
    "Compact LeaseGrant LeaseRevoke Status Defragment Hash HashKV MoveLeader Downgrade Check": 0,
    "Lock Unlock Campaign Proclaim Resign Authenticate AuthEnable AuthDisable AuthStatus": 0,
    "UserAdd UserDelete UserChangePassword UserGrantRole UserRevokeRole": 0,
    "RoleAdd RoleDelete RoleGrantPermission RoleRevokePermission": 0,
    "Leader Alarm MemberAdd MemberRemove MemberUpdate MemberPromote Add": VALUE_BYTES,
    "RangeStream": 4 * VALUE_BYTES,  # two chunks
    "Snapshot": 2 * LIST_BYTES,  # two at a time, which leaves the other slots to other connections
}
_BY_NAME = {name: size for names, size in _SIZES.items() for name in names.split()}


def returns(path: str) -> int:
    """`Method.returns` of a method."""
    return _BY_NAME.get(path.rpartition("/")[2], LIST_BYTES)


def size_of(values: int) -> int:
    """What a call reserves that may return so many values."""
    size = values * VALUE_BYTES
    return size if size < LIST_BYTES else LIST_BYTES


def size_of_long_read(values: int) -> int:
    """Like `size_of`; a read that could fill the account of short responses is a list."""
    size = size_of(max(1, values))
    return size if size < SHORT_BYTES else LIST_BYTES
