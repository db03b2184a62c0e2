"""Paths and responses of the health checks for supervisors and load balancers."""

from http import HTTPStatus
from typing import Final

from msgspec import json

from keystead.transport.http.messages import HttpResponse, response_head

READY: Final = frozenset((b"/healthz", b"/readyz"))
"""These report whether requests can be served now."""
LIVE: Final = b"/livez"
"""Reports whether this process works, regardless of other services. A restart helps only if this check fails."""
PATHS: Final = READY | {LIVE}
METHODS: Final = frozenset((b"GET", b"HEAD"))
MAX_AGE: Final = 0.1
"""Results are cached because anyone can send health checks, and each check costs other processes time."""


def response(found: object, *, works: bool) -> HttpResponse:
    """Return the response to a health check, with ``result`` as its JSON body."""
    status = HTTPStatus.OK if works else HTTPStatus.SERVICE_UNAVAILABLE
    return HttpResponse(response_head(status, {"Content-Type": "application/json"}), json.encode(found))
