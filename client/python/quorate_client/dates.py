# Converts timestamps to dates and back, unless the client was generated with `--exact`. In JSON, a
# timestamp is microseconds since 1970.

from __future__ import annotations

import datetime as _datetime

from .errors import QuorateError

_EPOCH = _datetime.datetime.fromtimestamp(0, _datetime.UTC)
_MICROSECOND = _datetime.timedelta(microseconds=1)
_LATEST_DATE = _datetime.datetime.max.replace(tzinfo=_datetime.UTC)
_MICROS_MAX = (_LATEST_DATE - _EPOCH) // _MICROSECOND


def _date_of(micros: int) -> _datetime.datetime:
    if micros > _MICROS_MAX:
        message = f"the time {micros} is too late for a `datetime`; `--exact` uses `int`"
        # "unknown" says that the command, if this is the result of one, may have taken effect.
        raise QuorateError("large-number", message, "unknown")
    return _EPOCH + micros * _MICROSECOND


def _micros_of(date: object) -> int:
    """Refuses a number, because its unit is unknown, and a `datetime` without a time zone."""
    if not isinstance(date, _datetime.datetime) or date.utcoffset() is None or date < _EPOCH:
        raise ValueError(f"expected a `datetime` with a time zone, in 1970 or later, not {date!r}")
    return (date - _EPOCH) // _MICROSECOND
