"""The support module through which the last release's tests get trio-asyncio."""


def needed():
    """The package, imported as the changelog's step says."""
    from trioetcd.aio import trio_asyncio

    return trio_asyncio
