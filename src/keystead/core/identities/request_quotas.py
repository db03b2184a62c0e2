"""Request quotas for STS and IAM.

The authentication service that answers these requests also authenticates all KMS requests. The quotas stop one account
from taking up all of that service's time, or from filling its audit trail.
"""

from collections.abc import Callable, Hashable, Mapping
from math import inf
from types import MappingProxyType
from typing import Final

from keystead.core.throttling import describe_quota
from keystead.errors import ServiceError

STS_REQUESTS_QUOTA: Final = "StsRequests"
IAM_READS_QUOTA: Final = "IamReads"
IAM_CHANGES_QUOTA: Final = "IamChanges"
AUDITED_DENIALS_QUOTA: Final = "IdentityRefusals"
"""Limits how many denied or failed requests of one user or role are written to the audit trail."""
USER_SESSIONS_QUOTA: Final = "GetSessionToken"
"""Limits how often one user can call GetSessionToken, which needs no permission and adds to the audit trail each time.
"""
DEFAULT_RATES: Final[Mapping[str, float]] = MappingProxyType(
    {
        STS_REQUESTS_QUOTA: 600.0,
        IAM_READS_QUOTA: 50.0,
        IAM_CHANGES_QUOTA: 10.0,
        AUDITED_DENIALS_QUOTA: 1.0,
        USER_SESSIONS_QUOTA: 1.0,
    }
)
"""Requests per second, by quota."""
BURST_SECONDS: Final[Mapping[str, float]] = MappingProxyType(
    {
        STS_REQUESTS_QUOTA: 1.0,
        IAM_READS_QUOTA: 10.0,
        IAM_CHANGES_QUOTA: 10.0,
        AUDITED_DENIALS_QUOTA: 60.0,
        USER_SESSIONS_QUOTA: 60.0,
    }
)
"""How many seconds of unused quota can accumulate. Tools such as Terraform send requests in bursts."""
RESPONSE_BYTES_PER_QUOTA_UNIT: Final = 8_192
"""A large response counts as one additional request for each multiple of this size."""
IDENTITY_STORE_BYTES_PER_QUOTA_UNIT: Final = 384 * 1024
"""A change counts as one additional request for each multiple of this size in the identity store, because every change
rewrites the whole store.
"""
_NANOSECONDS_PER_SECOND: Final = 10**9
"""Times are integers, because rounding errors would add up."""
_MIN_COUNTERS_BEFORE_CLEANUP: Final = 4_096


class RequestLimiter:
    """Counts requests with the generic cell rate algorithm (ITU-T I.371). Owned by one event loop."""

    def __init__(
        self,
        rates: Mapping[str, float],
        monotonic: Callable[[], float],
        burst_seconds: Mapping[str, float] = BURST_SECONDS,
    ) -> None:
        """Allow ``rates`` requests per second, by quota name. A quota that is not listed is unlimited."""
        self._monotonic = monotonic
        self._rates = rates
        self._burst_seconds = burst_seconds
        self._used_until: dict[tuple[str, Hashable], int] = {}
        self._prune_at = _MIN_COUNTERS_BEFORE_CLEANUP

    def admit(self, quota: str, payer: Hashable) -> None:
        """Count a request; raises ServiceError Throttling instead if it exceeds the quota."""
        interval = self._compute_interval_ns(quota)
        burst = self._burst_seconds[quota] * _NANOSECONDS_PER_SECOND
        if self.charge(quota, payer, 0) + interval > max(burst, interval):
            advice = describe_quota(quota, self._rates[quota], "authentication")
            raise ServiceError("Throttling", f"Rate exceeded: {quota}. {advice}")
        self.charge(quota, payer, 1)

    def charge(self, quota: str, payer: Hashable, requests: int) -> int:
        """Count requests against the quota without rejecting them.

        Returns the nanoseconds until the quota has fully recovered from all requests counted so far.
        """
        now_ns, interval = int(self._monotonic() * _NANOSECONDS_PER_SECOND), self._compute_interval_ns(quota)
        ahead = max(0, self._used_until.get((quota, payer), 0) - now_ns) + requests * interval
        self._used_until[quota, payer] = now_ns + ahead
        if len(self._used_until) > self._prune_at:
            self._used_until = {key: until for key, until in self._used_until.items() if until > now_ns}
            self._prune_at = max(_MIN_COUNTERS_BEFORE_CLEANUP, 2 * len(self._used_until))
        return ahead

    def _compute_interval_ns(self, quota: str) -> int:
        """Return the time between two requests at the quota's rate."""
        return int(_NANOSECONDS_PER_SECOND / self._rates.get(quota, inf))


class RequestQuotaMeter:
    """Charges one request to its quota exactly once, even if the service retries it."""

    def __init__(self, limiter: RequestLimiter) -> None:
        """Start with nothing charged."""
        self._limiter = limiter
        self._counted: tuple[str, Hashable] | None = None

    def count_request(self, service: str, account: str, *, mutates: bool, is_root: bool, store_bytes: int = 0) -> None:
        """Count the request against the account's rate quota, unless it has been counted already.

        Raises ServiceError with the code Throttling if the quota is used up. A change rewrites the whole identity
        store, so it counts as several requests if the store's size (``store_bytes``) is large.
        """
        if self._counted is None:
            quota = STS_REQUESTS_QUOTA if service == "sts" else IAM_CHANGES_QUOTA if mutates else IAM_READS_QUOTA
            # The root user has a separate quota, so that it can still revoke the access of a user who exhausts the
            # account's quota.
            self._limiter.admit(quota, (account, is_root))
            self._counted = quota, (account, is_root)
            self._limiter.charge(*self._counted, store_bytes // IDENTITY_STORE_BYTES_PER_QUOTA_UNIT)

    def count_response_bytes(self, size: int) -> None:
        """Count a large response as several requests against the rate quota."""
        if self._counted is not None:
            self._limiter.charge(*self._counted, size // RESPONSE_BYTES_PER_QUOTA_UNIT)
