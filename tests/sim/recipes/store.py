"""The true history of the programs' keys, which the observer reads from the members' memory."""

from tests.sim.checks.history import Event
from tests.sim.checks.observer import Observer

NAMESPACE = b"app/"  # of all programs, so that one quota covers them
type State = dict[bytes, Event]  # the last put of each existing key


class StoreHistory:
    """The keys at every revision, without their namespace.  Compactions do not affect it."""

    def __init__(self, observer: Observer) -> None:
        self._observer = observer
        self._states: list[State] = [{}]  # by revision
        self._events: list[Event] = []

    @property
    def revision(self) -> int:
        """The latest revision that any member has applied."""
        self._catch_up()
        return len(self._states) - 1

    def at(self, revision: int, prefix: bytes = b"") -> State:
        if revision >= len(self._states):
            self._catch_up()
        return {key: one for key, one in self._states[revision].items() if key.startswith(prefix)}

    def now(self, prefix: bytes = b"") -> State:
        return self.at(self.revision, prefix)

    def since(self, revision: int, prefix: bytes) -> list[State]:
        """The states from this revision up to the current one."""
        return [self.at(one, prefix) for one in range(revision, self.revision + 1)]

    def puts(self, prefix: bytes) -> list[Event]:
        self._catch_up()
        return [one for one in self._events if one.key.startswith(prefix) and one.value is not None]

    def _catch_up(self) -> None:
        self._observer.look()
        for revision in range(len(self._states), self._observer.revision + 1):
            state = dict(self._states[-1])
            for stored in self._observer.log.get(revision, ()):
                event = stored._replace(key=stored.key.removeprefix(NAMESPACE))
                self._events.append(event)
                if event.value is None:
                    del state[event.key]
                else:
                    state[event.key] = event
            self._states.append(state)


def oldest(state: State) -> Event | None:
    return min(state.values(), key=lambda one: one.create_revision, default=None)


def ahead_of(refusal: Exception, state: State) -> list[bytes]:
    """The line up to the rival that a refusal names.  The refused caller may never have joined."""
    line = sorted(state, key=lambda key: state[key].create_revision)
    while line and f"{line[-1].decode()} is ahead" not in str(refusal):
        line.pop()
    return line
