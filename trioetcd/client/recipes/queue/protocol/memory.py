"""What a client remembers of its queues.  Programs often make a new `Queue` for each call.

Each part belongs to one module.  Losing it can cost requests and retries, but no items.  Items are
named without the queue's prefix, because the client's namespaces share the memory.
"""

from dataclasses import dataclass, field

from trioetcd.client.recipes.queue.protocol.line import Line
from trioetcd.client.recipes.queue.protocol.selection import Experience
from trioetcd.client.recipes.queue.protocol.survey import Survey

REMEMBERED_QUEUES = 1024  # by one client, which forgets the least recently used


@dataclass(slots=True)
class QueueMemory:
    """What one client remembers of one queue."""

    has_responded: bool = False  # the cluster was reached once, so outages are waited out
    last_stamp: int = 0  # the time in the stamp of the latest put
    line: Line = field(default_factory=Line)
    experience: Experience = field(default_factory=Experience)
    survey: Survey = field(default_factory=Survey)
    jumps: set[int] = field(default_factory=set)  # the priorities where `DelayedSearch` reads pages


type QueueMemories = dict[bytes, QueueMemory]  # by the queue's name with its namespace


def recall(memories: QueueMemories, full_name: bytes) -> QueueMemory:
    memory = memories[full_name] = memories.pop(full_name, QueueMemory())
    if len(memories) > REMEMBERED_QUEUES:
        del memories[next(iter(memories))]
    return memory
