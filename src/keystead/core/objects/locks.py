"""Decides whether Object Lock protects a version, from the headers that the object store returns for it."""

from collections.abc import Mapping
from datetime import datetime


def is_locked(headers: Mapping[str, str], now: int) -> bool:
    """Whether a legal hold or a retention period applies at ``now``, in milliseconds since the epoch.

    A date that cannot be parsed counts as a retention period.
    """
    if headers.get("x-amz-object-lock-legal-hold", "OFF").upper() != "OFF":
        return True
    text = headers.get("x-amz-object-lock-retain-until-date")
    if text is None:
        return False
    try:
        until = datetime.fromisoformat(text)
    except ValueError:
        return True
    return until.tzinfo is None or until.timestamp() * 1000 > now


def has_stronger_lock(headers: Mapping[str, str], other: Mapping[str, str], now: int) -> bool:
    """Whether Object Lock protects a version in a way in which it does not protect another of the same store."""
    hold, mode, until = (f"x-amz-object-lock-{name}" for name in ("legal-hold", "mode", "retain-until-date"))
    return is_locked(headers, now) and (
        (headers.get(hold) == "ON" and other.get(hold) != "ON")
        or (headers.get(mode) == "COMPLIANCE" and other.get(mode) != "COMPLIANCE")
        or headers.get(until, "") > other.get(until, "")
    )
