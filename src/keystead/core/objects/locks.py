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
