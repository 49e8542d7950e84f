"""An edit of formatted JSON changes no byte that the user has not touched."""

from __future__ import annotations

import pytest

from trioetcd.cli.tools.ui.json_layout import formatted, in_stored_layout

ONE_LINE = [
    '{"id":12345678901234567890123,"port":80,"x":1.50,"y":-0,"z":1E+400}',
    '{"a": 1, "a": 2, "port": 80, "10": {}, "2": []}\n',
    r'{"s":"\u00e9é\/\ud83d\n \"{[,:]}\\","port":80,"t":"a  b"}',
    '\n { "a" :[ 1,2 ,\t3 ],  "port" : 80 , "b":{ } }  \n\n',
    '["\u2028\u00a0",80,NaN]',
]


@pytest.mark.parametrize("stored", ONE_LINE)
def test_only_the_edited_token_changes(stored: str):
    shown = formatted(stored)
    assert shown is not None
    assert shown.count("\n") > 3
    assert in_stored_layout(shown, stored) == stored
    assert in_stored_layout(shown.replace("80", "8080"), stored) == stored.replace("80", "8080")


@pytest.mark.parametrize(
    ("stored", "edited", "saved"),
    [
        ('{"a":1}', '{\n"a": 1,\n"b": [2, 3]\n}', '{"a":1,"b":[2,3]}'),
        ('{"a": 1, "b": 2}\n', '{\n"a":1,"c":[3,4],\n"b":2}', '{"a": 1, "c": [3, 4], "b": 2}\n'),
        ("[1, 1, 1]", "[\n1,\n1\n]", "[1, 1]"),
        ("[1, 1]", "[\n1,\n1,\n1\n]", "[1, 1, 1]"),
        ("[1]", "[\n]", "[]"),
    ],
)
def test_added_and_removed_items_follow_the_stored_spacing(stored: str, edited: str, saved: str):
    assert in_stored_layout(edited, stored) == saved


@pytest.mark.parametrize("edited", ['{\n"a": 1 2\n}', "two\nlines", '{ "b":2 }', ""])
def test_broken_json_and_a_single_line_are_saved_as_typed(edited: str):
    assert in_stored_layout(edited, '{"a": 1}') == edited


@pytest.mark.parametrize(
    "stored", ['{\n\t"a": [1, 2]\n}', '{"a":1}\n{"a":2}\n', '{"a":', "{}", "80", "\ufeff[1]", ""]
)
def test_other_values_are_not_formatted(stored: str):
    assert formatted(stored) is None
