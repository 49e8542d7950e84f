"""A look into the data directory."""

import io
import json
from pathlib import Path

import pytest

from trioetcd.cli.log_output import LineLog
from trioetcd.cli.serve.startup import BadDataDir, check_data_dir


def test_unexpected_files_get_a_warning(tmp_path: Path):
    for name in ("member", "fixtures", "notes.txt", "lost+found"):
        (tmp_path / name).mkdir()
    out = io.StringIO()
    check_data_dir(tmp_path, LineLog([out]))
    lines = [json.loads(line) for line in out.getvalue().splitlines()]
    assert [(line["level"], line["filename"]) for line in lines] == [
        ("warn", "lost+found"),
        ("warn", "notes.txt"),
    ]
    assert lines[0]["msg"] == "found invalid file under data directory"
    assert lines[0]["data-dir"] == str(tmp_path)


def test_a_missing_directory_is_accepted(tmp_path: Path):
    out = io.StringIO()
    check_data_dir(tmp_path / "new" / "one", LineLog([out]))
    assert out.getvalue() == ""
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("inside", ["", "below"])
def test_a_file_in_place_of_the_directory_is_rejected(tmp_path: Path, inside: str):
    (tmp_path / "file").write_text("x")
    directory = tmp_path / "file" / inside
    with pytest.raises(BadDataDir) as caught:
        check_data_dir(directory, LineLog([]))
    assert str(caught.value) == f"failed to list data directory: open {directory}: not a directory"
