"""Made by scripts/generate/pb.py; do not edit."""

from typing import Any


def __getattr__(name: str) -> Any:
    """Messages and enums are made when they are first asked for: a client needs few."""
    from trioetcd.wire.pb.pool import find

    made = globals()[name] = find("raftpb", name)
    return made


EntryNormal = 0
EntryConfChange = 1
EntryConfChangeV2 = 2
ConfChangeAddNode = 0
ConfChangeRemoveNode = 1
ConfChangeUpdateNode = 2
ConfChangeAddLearnerNode = 3
ConfChangeTransitionAuto = 0
ConfChangeTransitionJointImplicit = 1
ConfChangeTransitionJointExplicit = 2
