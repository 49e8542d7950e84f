"""Times as people type them."""

import pytest

from trioetcd.cli.errors import Misused
from trioetcd.cli.moments import Ago, At, format_time, parse_time

NOON = At(1767355200.0)


@pytest.mark.parametrize(
    ("text", "moment"),
    [
        ("10m-ago", Ago(600)),
        ("10m ago", Ago(600)),
        (" 10m-AGO\r\n", Ago(600)),
        ("1H30M-AGO", Ago(5400)),
        ("1d-ago", Ago(86400)),
        ("1d12h-ago", Ago(129600)),
        ("2026-01-02T12:00:00Z", NOON),
        ("2026-01-02t12:00:00z", NOON),
        ("2026-01-02 12:00:00 UTC", NOON),
        ("2026-01-02 13:00:00 +0100", NOON),
        ("2026-01-02T12:00Z\n", NOON),
        ("2026-01-02T12Z", NOON),
        ("20260102T120000Z", NOON),
        ("2026-01-02_07:00-05", NOON),
        ("2026-01-02T17:30:00,250000000+05:30", At(NOON.unix_seconds + 0.25)),
    ],
)
def test_usual_spellings_are_accepted(text, moment):
    assert parse_time(text) == moment


@pytest.mark.parametrize(
    "text",
    ["10m", "-5s-ago", "ago", "1w-ago", "0001-01-01T00:00:00+05:00", "9999-12-31T23:59:59-05:00"],
)
def test_other_text_is_refused_with_the_forms(text):
    with pytest.raises(
        Misused, match="a time such as 2026-01-02T03:04:05Z, or a duration such as 5m-ago"
    ):
        parse_time(text)


REFUSED = {
    "the date must be followed by": [
        *("2026-01-02_13-04", "2026-01-02-13-04", "2026-01-02T13-04-05Z", "20260102-1304"),
        *("2026-01-02 13.04 UTC", "2026-01-02T13:04.5Z", "2026-01-02T13:04:05:06Z"),
        *("2026-01-02+01:00", "2026-01-02T13:04+01:75", "2026-01-02 13:04-15:30", "2026-01-02Z"),
        *("2026-01-02 13:04 UTC+2", "2026-01-02 13:04 CET", "2026-01-02 01:04 PM UTC"),
    ],
    "zone is missing; for UTC, write 2026-01-02T13:04Z": ["2026-01-02 13:04"],
    "YYYY-MM-DD": ["01/02/2026 13:04Z", "yesterday", "13:04Z", "'5m-ago'", "1,234"],
    "day is out of range|must be in range": ["2026-02-30T13:04Z"],
    "months": ["3M-ago", "1M2d-ago", "10M AGO"],
    "in d, h, m, s or ms": ["3mo-ago", "1y-ago", "5-ago", "1,5h-ago", "1h30-ago", "1 h ago"],
}


@pytest.mark.parametrize(
    ("text", "cause"), [(text, cause) for cause, texts in REFUSED.items() for text in texts]
)
def test_text_that_could_be_misread_is_refused_with_its_cause(text, cause):
    with pytest.raises(Misused, match=cause):
        parse_time(text)


@pytest.mark.parametrize("text", ["0001-01-01T00:00:00Z", "9999-12-31T23:59:59.999999Z"])
def test_the_first_and_the_last_time_can_be_shown_in_a_message(text):
    assert format_time(parse_time(text).unix_seconds) == f"{text[:19]}Z"


def test_a_flag_that_takes_only_times_does_not_suggest_a_revision():
    with pytest.raises(Misused, match="'soon' is not a time such as"):
        parse_time("soon")
