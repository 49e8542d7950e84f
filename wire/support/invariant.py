"""Invariants: checks of conditions that only a bug can break."""


class InvariantBroken(Exception):
    """A bug has broken the state, so the member that owns it must exit."""

    def __init__(self, message: str, state: dict[str, object]) -> None:
        super().__init__(message, state)
        self.message = message
        self.state = state

    def __str__(self) -> str:
        shown = ", ".join(f"{name}={value!r}" for name, value in self.state.items())
        return f"{self.message} ({shown})" if shown else self.message


def invariant(condition: object, message: str, **state: object) -> None:
    """Raise `InvariantBroken` with the state that broke it, unless `condition` holds.

    Unlike `assert` it survives `python -O`.
    """
    if not condition:
        raise InvariantBroken(message, state)
