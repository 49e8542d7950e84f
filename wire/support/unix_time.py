"""Converts Unix times without the C library, which on Windows knows only 1970 to 3000."""

from datetime import UTC, datetime, timedelta

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def utc_datetime(unix_seconds: float) -> datetime:
    """Like `datetime.fromtimestamp` for UTC.  Raises ValueError outside the years 1 to 9999."""
    try:
        return _EPOCH + timedelta(seconds=unix_seconds)
    except OverflowError:
        raise ValueError("the year is out of range") from None
