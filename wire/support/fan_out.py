"""Sends a request to several members at once, and collects their responses."""

from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress

import trio


async def ask_all[Target, Response](
    targets: Iterable[Target],
    ask: Callable[[Target], Awaitable[Response]],
    *,
    ignoring: tuple[type[Exception], ...] = (),
    until: Callable[[Mapping[Target, Response]], bool] = lambda _: False,
    fastest_first: bool = False,
) -> dict[Target, Response]:
    """Call `ask` concurrently for each distinct target; return the responses in that order.

    A target whose call raises one of `ignoring` is left out.  Once `until` is true for the
    responses so far, the remaining calls are cancelled, and their targets are left out, too.
    With `fastest_first`, the responses are in the order of their arrival instead.
    """
    distinct = dict.fromkeys(targets)
    responses: dict[Target, Response] = {}

    async def collect(target: Target) -> None:
        with suppress(*ignoring):
            responses[target] = await ask(target)
        if until(responses):
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for target in distinct:
            nursery.start_soon(collect, target)
    if fastest_first:
        return responses
    return {target: responses[target] for target in distinct if target in responses}
