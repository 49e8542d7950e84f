"""`bench.py sizes` marks the rows that cost too much."""

import pytest

from scripts.bench.sizes.compare import Result, Used, mark
from scripts.bench.sizes.programs import Programs
from scripts.bench.sizes.scenes import SCENES, Step

STARTUP = 0.25
USUAL = Result(Used(0.35, 40), Used(0.1, 50))


@pytest.mark.parametrize(
    ("large", "streams", "expected"),
    [
        (Result(Used(1.25, 45), Used(1.0, 500)), True, ""),
        (Result(Used(1.25, 400), Used(1.0, 50)), False, ""),
        (Result(Used(1.25, 400), Used(1.0, 50)), True, "does not stream"),
        (Result(Used(4.0, 40), Used(1.0, 50)), False, "grows too fast"),
        (Result(Used(1.25, 40), Used(2.0, 50)), False, "grows too fast"),
        (USUAL._replace(failure="status 1"), False, "status 1"),
    ],
)
def test_a_row_is_marked_for_its_growth_or_its_memory(large: Result, streams: bool, expected: str):
    assert mark(Step("ctl get", streams=streams), USUAL, large, STARTUP) == expected


def test_each_program_belongs_to_a_scene():
    lines = (step.line.split() for scene in SCENES for step in scene.steps)
    helpers = {"value", "each", "fill", "contend", "note_revision", "run_all"}
    programs = {name for name in vars(Programs) if not name.startswith("_")} - helpers
    assert {words[1] for words in lines if words[0] == "run"} == programs
