"""`import` skips a few blank lines, and does not read through a file that has nothing else."""

from itertools import chain, repeat

import pytest

from trioetcd.cli.tools.export.export_format import (
    MAX_BLANK_LINES,
    FileHeader,
    InvalidLine,
    Item,
    read,
    tail,
)

ROWS = [FileHeader(b"", 2), Item(b"a", b"1", 2)]
LINES = [line.encode() for line in (*(row.line() for row in ROWS), tail(1))]


@pytest.mark.parametrize("blank", [b"\n", b" \t\r\n"])
@pytest.mark.parametrize("valid", range(len(LINES) + 1))
def test_too_many_blank_lines_are_refused_without_reading_on(blank: bytes, valid: int):
    blanks = repeat(blank, 10 * MAX_BLANK_LINES)
    with pytest.raises(InvalidLine, match=f"line {valid + 1}: more than 10000 blank lines"):
        list(read(chain(LINES[:valid], blanks)))
    assert next(blanks) == blank


def test_blank_lines_up_to_the_limit_are_skipped_everywhere():
    blanks = [b"\n"] * MAX_BLANK_LINES
    assert list(read(chain(blanks, *([line, *blanks] for line in LINES)))) == ROWS
