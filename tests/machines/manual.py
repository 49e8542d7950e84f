"""Takes commands from the pages of the manual, so that the stages test what readers type."""

from collections.abc import Callable, Sequence

from tests.docs.machines import Block, blocks, play_block
from tests.machines.machine import Machine
from tests.machines.processes import ROOT, report

PAGES = ROOT / "docs" / "operate"


def follow(
    page: str,
    section: str,
    machines: Sequence[Machine],
    after_each: Callable[[], None] = lambda: None,
) -> None:
    """Run a section's blocks on the machines that they name, and compare their output.

    `after_each` does what the page's text asks for after a block.
    """
    report(f"{page}: {section}")
    chosen = [block for block in blocks(PAGES / page) if block.is_in(section)]
    assert chosen, f"{page} has no commands under {section!r}"
    by_name = {machine.name: machine for machine in machines}
    for block in chosen:
        for name in block.machines:
            play_block(block, by_name[name])
        after_each()


def commands(page: str, containing: str) -> list[str]:
    """The commands of the one block with this text, among those that other tests cannot run."""
    found: list[Block] = [
        block for block in blocks(PAGES / page, "sh elsewhere") if containing in block.commands
    ]
    assert len(found) == 1, f"{page} has {len(found)} blocks with {containing!r}"
    report(f"{found[0].where}: {found[0].section}")
    return found[0].commands.replace("\\\n", "").splitlines()
