"""The actor framework: inboxes, replies, supervisors, executors and the live tree."""

from trioetcd.actors.kernel.executor import (
    DedicatedThread,
    Executor,
    InlineExecutor,
    StillRunning,
    ThreadExecutor,
    TimedExecutor,
)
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

__all__ = [
    "Actor",
    "ActorState",
    "ActorStopped",
    "Call",
    "Child",
    "ChildEnded",
    "Continuation",
    "DedicatedThread",
    "Executor",
    "Inbox",
    "InlineExecutor",
    "Notice",
    "Reply",
    "Restart",
    "StillRunning",
    "Strategy",
    "Supervisor",
    "ThreadExecutor",
    "TimedExecutor",
    "TreeNode",
    "describe",
]
