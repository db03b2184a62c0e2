"""Paths and responses of the health checks for supervisors and load balancers."""

from http import HTTPStatus
from typing import Final

from msgspec import json

from keystead.transport.http.messages import HttpResponse, encode_response_head

READINESS_PATHS: Final = frozenset((b"/healthz", b"/readyz"))
"""These report whether requests can be served now."""
LIVENESS_PATH: Final = b"/livez"
"""Reports whether this process works, regardless of other services. A restart helps only if this check fails."""
HEALTH_CHECK_PATHS: Final = READINESS_PATHS | {LIVENESS_PATH}
HEALTH_CHECK_METHODS: Final = frozenset((b"GET", b"HEAD"))
RESULT_CACHE_SECONDS: Final = 0.1
"""Results are cached because anyone can send health checks, and each check costs other processes time."""


def build_response(result: object, *, is_healthy: bool) -> HttpResponse:
    """Return the response to a health check, with ``result`` as its JSON body."""
    status = HTTPStatus.OK if is_healthy else HTTPStatus.SERVICE_UNAVAILABLE
    return HttpResponse(encode_response_head(status, {"Content-Type": "application/json"}), json.encode(result))
