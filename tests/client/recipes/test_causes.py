"""The stored description of a job's failure."""

import pytest

from trioetcd.client.recipes.causes import CANCELLED, ERROR_CHARACTERS, describe_failure

NESTED = ExceptionGroup("outer", [ValueError("a"), ExceptionGroup("inner", [KeyError("b")] * 9)])


@pytest.mark.parametrize(
    ("error", "text"),
    [
        (NESTED, "ValueError: a; KeyError: 'b'"),
        (BaseExceptionGroup("", [KeyboardInterrupt(), OSError("c")]), "OSError: c"),
        (KeyboardInterrupt(), CANCELLED),
        (OSError("\udcff"), "OSError: \\udcff"),
        (OSError("x" * 9999), "OSError: ".ljust(ERROR_CHARACTERS, "x")),
    ],
    ids=["nested", "mixed", "cancelled", "surrogate", "long"],
)
def test_a_description_names_the_real_causes(error, text):
    assert describe_failure(error) == text
