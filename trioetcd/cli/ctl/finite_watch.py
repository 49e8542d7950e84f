"""A watch for a command that has to end."""

from trioetcd.cli.ctl.session import error_text
from trioetcd.cli.errors import CommandFailed
from trioetcd.client.transport.credentials import TokenRefusals
from trioetcd.client.transport.endpoints import DAMAGED_ROUNDS
from trioetcd.client.watch import Watch
from trioetcd.wire.errors import MEMBER_REFUSALS, EtcdError


class FiniteWatch(Watch):
    """Raises CommandFailed when all endpoints keep refusing it, as a unary call fails then.

    An ordinary watch waits for them.  `long_work` would not end that wait, because a member whose
    disk is full still reports its status and its leader.
    """

    _member_refusals = 0  # of the latest attempts, in a row

    async def _try_to_connect(self, refusals: TokenRefusals) -> None:
        try:
            await super()._try_to_connect(refusals)
        except EtcdError as error:
            is_refused = isinstance(error, MEMBER_REFUSALS)
            self._member_refusals = self._member_refusals + 1 if is_refused else 0
            if self._member_refusals >= len(self._endpoints.channels) * DAMAGED_ROUNDS:
                raise CommandFailed(error_text(error)) from error
            raise
        self._member_refusals = 0
