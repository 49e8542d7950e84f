"""The tasks that send an endpoint's probes."""

import trio

from trioetcd.client.transport.health import Health
from trioetcd.client.transport.prober import Prober


class SilentChannel:
    """Never responds, and notes for each call whether its task is protected from Ctrl-C."""

    has_certificate = is_closed = is_transferring = False

    def __init__(self) -> None:
        self.protected: list[bool] = []

    async def unary(self, path, request, *, metadata) -> None:
        self.protected.append(trio.lowlevel.currently_ki_protected())
        await trio.sleep_forever()


async def ignore_result(prober: Prober) -> None:
    pass


async def test_ctrl_c_is_raised_neither_in_a_probe_nor_in_its_local_read(autojump_clock):
    channel, health = SilentChannel(), Health()
    health.want_probe(trio.current_time())
    with trio.move_on_after(3):
        async with trio.open_nursery() as nursery:
            Prober(
                channel,
                health,
                start_soon=nursery.start_soon,
                token=lambda: None,
                on_result=ignore_result,
            ).reschedule()
    assert channel.protected == [True, True]
