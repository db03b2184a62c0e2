"""First stage: validate the body of an authenticated request, and enforce its account's request quotas."""

from collections.abc import Mapping

import msgspec

from keystead.core.keys.record import KeyTransaction
from keystead.core.operations.operation import Operation
from keystead.core.operations.quotas import CREATE_KEY_QUOTA, KMIP_CHANGES_QUOTA, build_throttling_error, spend_quota
from keystead.core.operations.table import REQUEST_QUOTAS
from keystead.core.ports import Clock
from keystead.core.protocols.authentication import AuthenticatedRequest
from keystead.core.protocols.aws_json.decoding import decode_request
from keystead.core.protocols.aws_json.model import Shape
from keystead.core.protocols.proof import read_unverified_claims
from keystead.core.throttling import ServiceWithQuotas, describe_quota
from keystead.errors import ServiceError
from keystead.key_requests.ports import QuotaKey, RequestRateLimiter


class AdmittedRequest(msgspec.Struct, frozen=True, gc=False):
    """An authenticated, valid request that is within its account's quotas."""

    operation: Operation
    body: bytes
    """The raw body. The authentication service's proof of the request contains its digest."""
    request: Shape
    """The decoded body."""
    authenticated: AuthenticatedRequest
    """The caller's identity, with the authentication service's proof of it for the modules."""
    digest: bytes = b""
    """The body's SHA-256, if it is known."""
    replication_message: bytes = b""
    """For a cross-region request, the message from the other region's modules; empty until they have responded."""


class InProcessRateLimiter(RequestRateLimiter):
    """Request counts of a single process that shares its quotas with no other process."""

    def __init__(self) -> None:
        """Start with no requests counted."""
        self._quota_states: dict[QuotaKey, float] = {}

    def try_consume_quota(self, quota_key: QuotaKey, now: float, rate: float) -> bool:
        """Count a request, or return False without counting it if that would exceed ``rate``."""
        due = spend_quota(self._quota_states.get(quota_key, 0.0), now, rate)
        if due is None:
            return False
        self._quota_states[quota_key] = due
        return True


class AdmissionController:
    """Enforces the request quotas of each account and region. Owned by one event loop."""

    def __init__(
        self,
        clock: Clock,
        rates: Mapping[str, float] = REQUEST_QUOTAS,
        counts: RequestRateLimiter | None = None,
        service: ServiceWithQuotas = "cryptography",
    ) -> None:
        """``rates`` maps each quota to requests per second. Pass ``counts`` to share quotas with other processes."""
        self._clock = clock
        self._service = service
        self._rates = rates
        self._counts = InProcessRateLimiter() if counts is None else counts

    def set_rates(self, rates: Mapping[str, float]) -> None:
        """Replace the rates, for example because another host now shares the quotas."""
        self._rates = rates

    def admit(
        self, operation: Operation, body: bytes, authenticated: AuthenticatedRequest, digest: bytes = b""
    ) -> AdmittedRequest:
        """Decode a request, and count it against its quota.

        An admitted request stays counted even if it fails later. A request that is rejected here is not counted.

        Raises:
            ServiceError: the body is invalid, or the quota is exceeded (ThrottlingException).
        """
        request = decode_request(operation.name, body)
        if operation.takes_default_key:
            request = operation.apply_default_key(request, read_unverified_claims(authenticated.proof))
        quota = operation.get_quota_name(request)
        if not self._consume_quota(authenticated, quota, operation.size(request)):
            raise self.build_quota_error(quota)
        return AdmittedRequest(operation, body, request, authenticated, digest)

    def build_quota_error(self, quota: str) -> ServiceError:
        """Return the error for a request that exceeds this quota."""
        return build_throttling_error(describe_quota(quota, self._rates[quota], self._service))

    def try_consume_key_creation_quota(self, admitted: AdmittedRequest, change: KeyTransaction) -> bool:
        """Return whether the quotas allow this change now.

        If the change creates a key, this call counts it against the CreateKey quota. It skips CreateKey requests, which
        ``admit`` has already counted, and KMIP changes, which have their own quota.
        """
        is_counted = admitted.operation.get_quota_name(admitted.request) in {CREATE_KEY_QUOTA, KMIP_CHANGES_QUOTA}
        creates_key = any(not key.replaces for key in change.keys)
        return is_counted or not creates_key or self._consume_quota(admitted.authenticated, CREATE_KEY_QUOTA)

    def _consume_quota(self, authenticated: AuthenticatedRequest, quota: str, size: int = 1) -> bool:
        """Use up ``size`` units of a quota and return True, or use none and return False if too few are left."""
        quota_key = (authenticated.account, authenticated.region, quota)
        return self._counts.try_consume_quota(quota_key, self._clock.monotonic(), self._rates[quota] / size)
