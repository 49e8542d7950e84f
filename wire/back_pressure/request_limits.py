"""Back-pressure for requests: how many of their bytes a member holds, at each of three stages.

1. Over HTTP/2, a large request's window opens when it fits into its connection's capacity.  While
   all connections have admitted ADMITTED_BYTES, each has a part of its capacity only.
2. HTTP/1.1 and WebSockets have no windows, but only one request on a connection.  A large one stays
   in its socket while complete ones of UPLOADED_BYTES await the member.  It is refused after
   UPLOAD_WAIT_SECONDS, or when one of those times out: its client's departure would not be seen.
3. Writes wait in their client's queue.  While all queues have QUEUED_BYTES, those above the average
   refuse further writes.  Small requests pass the first two stages, and are limited only here.

Every stage waits only for the member, so a slow or frozen client delays no other.  What such a
client leaves unfinished is limited with its responses, in `backlog.py`.

Pure: `request_admission.py`, `uploads.py` and `write_queues.py` count the bytes, ask, and wait.
"""

ADMITTED_BYTES = 128 << 20
BUSY_PART = 16  # beyond them, a connection admits capacity / BUSY_PART
UPLOADED_BYTES = 64 << 20
LARGE_BYTES = 64 << 10  # of an upload that are read before it waits
UPLOAD_WAIT_SECONDS = 30.0
QUEUED_BYTES = 512 << 20


def may_admit(size: int, reserved: int, capacity: int, total: int) -> bool:
    """Whether a request fits a connection that has `reserved` of the `total` admitted bytes."""
    part = BUSY_PART if total >= ADMITTED_BYTES else 1
    return not reserved or (reserved + size) * part <= capacity


def may_upload(total: int) -> bool:
    """Whether a large request is read while complete ones of `total` bytes await the member."""
    return total < UPLOADED_BYTES


def may_queue(queued: int, queues: int, total: int) -> bool:
    """Whether a queue of `queued` bytes takes more, while so many queues have `total` bytes."""
    return total <= QUEUED_BYTES or queued * queues < total
