"""What tests and scripts share is in support modules, and never in a test file."""

import re

from tests.architecture.source import ROOT, sources

# The text is searched, so that programs in strings count too.
IMPORT = re.compile(r"^ *(?:from|import) (?:tests\b|\.)[\w., ]*(?:\([^)]*\))?", re.MULTILINE)


def imports_of_test_files(text: str) -> list[str]:
    return [found for found in IMPORT.findall(text) if re.search(r"\btest_", found)]


def test_nothing_imports_a_test_file():
    offenders = {
        str(path): found
        for path in sources("tests", "scripts")
        if (found := imports_of_test_files((ROOT / path).read_text("utf-8")))
    }
    assert not offenders, "move what is shared to a module whose name does not begin with test_"


def test_every_form_of_import_is_found():
    forms = [
        "import tests.sim.test_a",
        "from tests.sim.test_a import b",
        "    from tests.sim import b, test_a as a",
        "from tests.sim import (\n    b,\n    test_a,\n)",
        "from .test_a import b",
    ]
    assert imports_of_test_files("\n".join([*forms, "from tests.a import latest_b"])) == forms
