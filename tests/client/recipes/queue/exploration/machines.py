"""Snapshots of real consumers.  Equal snapshots are one object, and each step is computed once."""

import pickle
from collections.abc import Callable

from tests.client.recipes.queue.exploration.shapes import shape_of
from trioetcd.client.recipes.queue.protocol import actions
from trioetcd.client.recipes.queue.protocol.actions import Now
from trioetcd.client.recipes.queue.protocol.consumer import Consumer, State
from trioetcd.client.recipes.queue.protocol.line import Line
from trioetcd.client.recipes.queue.protocol.selection import Experience
from trioetcd.client.txn import decision_of

WALL = 1000.0  # the wall clock stands still, so all claims of an attempt look alike
# These states begin again with a new view.  If one used the old view, that would raise.
WITHOUT_VIEW = set(State) - {
    *(State.SEARCHING, State.RENEWING, State.LEASING, State.FETCHING, State.CHECKING),
    *(State.CLAIMING, State.CLAIMING_AHEAD, State.GATHERING, State.REMOVING),
}


def _constant(value: object) -> property:
    return property(lambda _: value, lambda *_: None)


class SmallQueueExperience(Experience):
    """Every view shows all keys, and all of them fit into a request."""

    head_keys = delayed_bytes = _constant(1)


class TimelessLine(Line):
    """The model lets the line expire by a rule of its own, so the times of renewals are unused."""

    renewed_at, checked = _constant(0.0), _constant((0, 0.0))


class Machine:
    """A consumer that must not be changed, with its outstanding action and its clock."""

    def __init__(self, known: dict, consumer: Consumer, action, now: Now) -> None:
        self.consumer, self.action, self.now = consumer, action, now
        self.request = b""
        if isinstance(action, actions.Send):
            request = decision_of(action.when, action.then, ()).request({})
            self.request = request.SerializeToString()
        consumer.notices.clear()
        if consumer.state in WITHOUT_VIEW:
            vars(consumer).pop("_view", None)
            vars(consumer).pop("_choice", None)
        if consumer.state not in (State.CLAIMING, State.CLAIMING_AHEAD):
            vars(consumer).pop("_request", None)
        self.shape = shape_of((sorted(vars(consumer).items()), self.request or action, now))
        self._known = known
        self._next: dict[tuple, Machine] = {}

    @classmethod
    def first(cls, consumer: Consumer) -> Machine:
        return cls({}, consumer, None, Now(0.0, WALL)).step(None)

    def step(self, reply, at: float = 0.0) -> Machine:
        now = Now(max(at, self.now.monotonic), WALL)
        return self._after(("step", reply, now), lambda one: (one, one.step(reply, now), now))

    def tell(self, event: str, *arguments) -> Machine:
        """Call one of the consumer's methods for events."""

        def change(consumer: Consumer):
            getattr(consumer, event)(*arguments)
            return consumer, self.action, self.now

        return self._after((event, *arguments), change)

    def woken(self) -> Machine:
        return self.step(None) if isinstance(self.action, actions.Wait) else self

    def next_call(self) -> Machine:
        """The next `get` or `take` of the same client."""

        def change(old: Consumer):
            name = old._ticket._key.removeprefix(old.keys.tickets)
            new = Consumer(old._kind, old.keys, old._policy, old.memory, name)
            return new, new.step(None, self.now), self.now

        return self._after(("next call",), change)

    def _after(self, event: tuple, change: Callable) -> Machine:
        if (found := self._next.get(event)) is None:
            new = Machine(self._known, *change(pickle.loads(pickle.dumps(self.consumer))))
            found = self._next[event] = self._known.setdefault(new.shape, new)
        return found
