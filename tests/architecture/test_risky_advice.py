"""risky_advice.txt lists every text that advises deleting, moving, forcing or restoring."""

import ast

from tests.architecture.risky_advice import in_source, listed
from tests.architecture.source import ROOT, tree_of
from tests.sim.operators.advised_states import STATES


def test_the_list_and_the_source_have_the_same_texts():
    texts, entries = in_source(), list(listed())
    pairs = [
        ((path, text), entry)
        for path, text in texts
        for entry in entries
        if entry.path == path and entry.quote in text
    ]
    unlisted = set(texts) - {text for text, _ in pairs}
    outdated = set(entries) - {entry for _, entry in pairs}
    assert not unlisted, f"add to risky_advice.txt: {unlisted}"
    assert not outdated, f"remove from risky_advice.txt: {outdated}"


def source_of(test_id: str) -> str:
    path, name = test_id.split("::")
    [test] = (node for node in tree_of(ROOT / path).body if getattr(node, "name", "") == name)
    return ast.unparse(test)


def test_each_entry_names_its_test():
    for entry in listed():
        is_valid = {
            "followed": entry.detail in STATES,
            "doctor": entry.path.startswith("trioetcd/cli/tools/doctor/"),
            "tested": entry.kind == "tested" and entry.quote in source_of(entry.detail),
            "offline": entry.kind == "offline" and entry.quote in source_of(entry.detail),
            "harmless": True,
        }
        assert is_valid[entry.kind], entry
