"""Lets a client wait out rate limits, which a test may reach only on a fast machine."""

from random import random
from typing import Any


def retry_when_throttled(client: Any) -> Any:
    """Make a KMS client retry throttled requests, and return it. An SDK's own retries would also hide server errors."""
    client.meta.events.register("needs-retry.kms", _get_throttling_delay)
    return client


def _get_throttling_delay(response: tuple[Any, dict[str, Any]] | None, attempts: int, **_: object) -> float | None:
    """Return the seconds to wait before retrying a throttled request, or None for any other response."""
    if response is None or response[1].get("Error", {}).get("Code") != "ThrottlingException":
        return None
    return random() * min(2.0 ** (attempts - 1), 20.0)
