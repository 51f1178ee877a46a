"""Arguments that may have several forms. `src/base/since.ts` and `src/base/check-options.ts` have the same rules."""

from collections.abc import Sequence
from datetime import UTC, datetime
from math import floor, inf

from ._errors import invalid

_MIN_SINCE_MS = 1000 * datetime(2001, 1, 1, tzinfo=UTC).timestamp()
"""Any smaller number but 0 is seconds since the epoch, or a duration, and would select all of the past."""


def since_ms(since: object, name: str = "since") -> int:
    """Returns the time in milliseconds since the epoch. A naive datetime may be local time or UTC, hours apart."""
    is_aware = isinstance(since, datetime) and since.utcoffset() is not None
    ms = 1000 * since.timestamp() if isinstance(since, datetime) and is_aware else since
    if isinstance(ms, (int, float)) and (ms == 0 or _MIN_SINCE_MS <= ms < inf):
        return floor(ms)
    forms = "a datetime with a time zone, or a time in milliseconds since the epoch"
    raise invalid(f"{name} must be {forms}, such as datetime.now(timezone.utc) - timedelta(minutes=10), not {since!r}")


def names_of(names: str | Sequence[str]) -> list[str]:
    """Returns one name or several as a list. A loop over a string would take each of its letters for a name."""
    return [names] if isinstance(names, str) else [*names]
