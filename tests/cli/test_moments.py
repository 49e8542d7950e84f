"""Times as people type them."""

import pytest

from trioetcd.cli.errors import Misused
from trioetcd.cli.moments import Ago, At, parse_time

NOON = At(1767355200.0)


@pytest.mark.parametrize(
    ("text", "moment"),
    [
        ("10m-ago", Ago(600)),
        ("10m ago", Ago(600)),
        (" 10M-AGO\r\n", Ago(600)),
        ("1d-ago", Ago(86400)),
        ("1d12h-ago", Ago(129600)),
        ("2026-01-02T12:00:00Z", NOON),
        ("2026-01-02t12:00:00z", NOON),
        ("2026-01-02 12:00:00 UTC", NOON),
        ("2026-01-02 13:00:00 +0100", NOON),
        ("2026-01-02T12:00Z\n", NOON),
    ],
)
def test_usual_spellings_are_accepted(text, moment):
    assert parse_time(text) == moment


@pytest.mark.parametrize(
    "text",
    ["10m", "-5s-ago", "ago", "1w-ago", "0001-01-01T00:00:00+05:00", "9999-12-31T23:59:59-05:00"],
)
def test_other_text_is_refused_with_the_forms(text):
    with pytest.raises(Misused, match="no time such as 2026-01-02T03:04:05Z, and not 5m-ago"):
        parse_time(text)
