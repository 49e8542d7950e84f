"""The ids of replicas: a learner with such an id is a replica.

The high half is a serial number, and the low half a check value that other ids have only by a
chance of one in 2**32.  Raft, clients, snapshots, etcd and earlier releases all keep ids as they
are, so no further field, entry or row has to say that a member is a replica.
"""

_FACTOR, _OFFSET = 0x9E3779B1, 0x7265706C  # arbitrary, but part of the data format


def replica_id(serial: int) -> int:
    return serial << 32 | (serial * _FACTOR + _OFFSET) & 0xFFFF_FFFF


def serial_of(member_id: int) -> int:
    return member_id >> 32


def is_replica_id(member_id: int) -> bool:
    """Whether a member was added as a replica.  It keeps its id when it is promoted."""
    return member_id == replica_id(serial_of(member_id))
