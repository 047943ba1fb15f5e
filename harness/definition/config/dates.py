"""The setting `date`: the wall-clock time at which a run on the virtual cluster starts."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from splitbrain.harness.errors import ConfigError

TODAY = "today"
YEARS = range(1980, 2200)


def start_of(date: str) -> datetime:
    """Parse the setting, or raise `ConfigError`.

    `today` means a full hour in the near future, so that a certificate is valid even if the run itself creates it.

    >>> start_of("2031-05-06").isoformat()
    '2031-05-06T00:00:00+00:00'
    """
    if date.strip().lower() == TODAY:
        return (datetime.now(UTC) + timedelta(minutes=70)).replace(minute=0, second=0, microsecond=0)
    try:
        start = datetime.fromisoformat(date.strip())
    except ValueError:
        start = None
    if start is None or start.year not in YEARS:
        raise ConfigError(
            f"date is {date[:40]!r}; give {TODAY}, or a date from {YEARS[0]} to {YEARS[-1]} such as 2031-05-06 or "
            "2031-05-06T12:00",
            setting="date",
        )
    return start.astimezone(UTC) if start.tzinfo else start.replace(tzinfo=UTC)


def as_absolute(date: str | None) -> str | None:
    """Return the setting as an absolute time, so that a stored plan means the same on a later day."""
    return None if date is None else f"{start_of(date):%Y-%m-%dT%H:%M:%SZ}"
