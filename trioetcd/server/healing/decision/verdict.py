"""The output of `judge`: what to do about a peer, and why.  Pure."""

from dataclasses import dataclass
from enum import Enum, auto

from trioetcd.wire.errors import Refused, Status


class Action(Enum):
    """The values are the words in the table of docs/internals/peers.md."""

    ACCEPT = "accept"
    ASK = "ask"  # answer the verdict's question, and judge again
    ADOPT = "adopt"  # take the peer's origin as this member's own, and judge again
    REFUSE = "refuse the peer"
    KEEP_APART = "refuse the rival"  # and count it in `why_to_refuse_clients`
    STOP_SERVING = "refuse clients"  # `records.py` says for how long
    STAY_OUT = "stay out"  # tell all peers from now on that this data directory is a twin
    GIVE_WAY = "give way"  # abstain until a leader has replaced this member's data
    EXIT = "exit"


class Question(Enum):
    """A fact that needs I/O, and so is fetched only when a rule needs it."""

    WRITES = auto()  # has the peer committed a request that this member's log lacks?
    RESPONDERS = auto()  # which processes respond at the peer's listed URLs?
    TESTIMONY = auto()  # have the voters seen this member run?
    DIVERGENCE = auto()  # does the peer still know more voters after a linearizable read here?
    VIEW = auto()  # which members does the peer list, and does its side have a leader now?
    DATA = auto()  # does the peer's database have all of this member's data?


@dataclass(frozen=True)
class Verdict:
    action: Action
    rule: str = ""  # its name in the table of docs/internals/peers.md
    reason: str = ""  # for this member's log and `/health`, if an operator has to know
    error: Refused | None = None  # with which the peer's call fails
    # With another action than ASK, the verdict is provisional: it holds for this call, and the
    # peer is judged again once the question has been answered.
    question: Question | None = None


ACCEPTED = Verdict(Action.ACCEPT)


def ask(question: Question, reason: str = "") -> Verdict:
    return Verdict(Action.ASK, reason=reason, question=question)


def refuse(rule: str, error: Refused | str, reason: str = "") -> Verdict:
    """Refuse the peer.  A text stands for an error that may pass by itself."""
    refusal = Refused(Status.UNAVAILABLE, error) if isinstance(error, str) else error
    return Verdict(Action.REFUSE, rule, reason, refusal)
