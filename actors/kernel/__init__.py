"""The actor framework: inboxes, replies, supervisors, the worker interface and the live tree."""

from trioetcd.actors.kernel.inbox import (
    Actor,
    ActorStopped,
    Call,
    Continuation,
    Inbox,
    Notice,
    Reply,
)
from trioetcd.actors.kernel.supervisor import (
    ActorState,
    Child,
    ChildEnded,
    Restart,
    Strategy,
    Supervisor,
    TreeNode,
    describe,
)
from trioetcd.actors.kernel.worker import (
    DedicatedThread,
    InlineWorker,
    StillRunning,
    ThreadWorker,
    TimedWorker,
    Worker,
)

__all__ = [
    "Actor",
    "ActorState",
    "ActorStopped",
    "Call",
    "Child",
    "ChildEnded",
    "Continuation",
    "DedicatedThread",
    "Inbox",
    "InlineWorker",
    "Notice",
    "Reply",
    "Restart",
    "StillRunning",
    "Strategy",
    "Supervisor",
    "ThreadWorker",
    "TimedWorker",
    "TreeNode",
    "Worker",
    "describe",
]
