"""Request quotas of AWS STS and AWS IAM.

The authentication service answers these requests beside making the proofs for all key requests, so one account must
not be able to take all of its time or fill its audit trail.
"""

from collections.abc import Callable, Hashable, Mapping
from math import inf
from types import MappingProxyType
from typing import Final

from keystead.errors import ServiceError

STS_REQUESTS: Final = "StsRequests"
IAM_READS: Final = "IamReads"
IAM_CHANGES: Final = "IamChanges"
RECORDED_REFUSALS: Final = "IdentityRefusals"
"""Limits the refused requests of one user or role that are written to the audit trail."""
DEFAULT_RATES: Final[Mapping[str, float]] = MappingProxyType(
    {STS_REQUESTS: 600.0, IAM_READS: 50.0, IAM_CHANGES: 10.0, RECORDED_REFUSALS: 1.0}
)
"""Requests per second, by quota."""
BURST_SECONDS: Final[Mapping[str, float]] = MappingProxyType(
    {STS_REQUESTS: 1.0, IAM_READS: 10.0, IAM_CHANGES: 10.0, RECORDED_REFUSALS: 60.0}
)
"""For how long unused requests are saved up. Tools such as Terraform send theirs in bursts."""
RESPONSE_BYTES_PER_REQUEST: Final = 8_192
"""A long response counts as one more request for each such part of it."""
_NANOSECONDS_PER_SECOND: Final = 10**9
"""Times are integers, because rounding errors would add up."""
_MIN_ENTRIES_TO_PRUNE: Final = 4_096


class RequestLimiter:
    """Counts requests with the generic cell rate algorithm (ITU-T I.371). Owned by one event loop."""

    def __init__(self, rates: Mapping[str, float], monotonic: Callable[[], float]) -> None:
        """Allow ``rates`` requests per second of this clock, by quota. A quota that is not named has no limit."""
        self._monotonic = monotonic
        self._rates = rates
        self._used_until: dict[tuple[str, Hashable], int] = {}
        self._prune_at = _MIN_ENTRIES_TO_PRUNE

    def admit(self, quota: str, payer: Hashable) -> None:
        """Count a request; raises ServiceError Throttling instead if it exceeds the quota."""
        interval = self._compute_interval(quota)
        if self.charge(quota, payer, 0) + interval > max(BURST_SECONDS[quota] * _NANOSECONDS_PER_SECOND, interval):
            raise ServiceError("Throttling", f"Rate exceeded: {quota}")
        self.charge(quota, payer, 1)

    def charge(self, quota: str, payer: Hashable, requests: int) -> int:
        """Count requests even if they exceed the quota, and return how many nanoseconds of it are used ahead."""
        now_ns, interval = int(self._monotonic() * _NANOSECONDS_PER_SECOND), self._compute_interval(quota)
        ahead = max(0, self._used_until.get((quota, payer), 0) - now_ns) + requests * interval
        self._used_until[quota, payer] = now_ns + ahead
        if len(self._used_until) > self._prune_at:
            self._used_until = {key: until for key, until in self._used_until.items() if until > now_ns}
            self._prune_at = max(_MIN_ENTRIES_TO_PRUNE, 2 * len(self._used_until))
        return ahead

    def _compute_interval(self, quota: str) -> int:
        """Return the nanoseconds that one request takes of a quota."""
        return int(_NANOSECONDS_PER_SECOND / self._rates.get(quota, inf))


class RequestBill:
    """Counts one request once, however often it is attempted."""

    def __init__(self, limiter: RequestLimiter) -> None:
        """Begin with nothing counted."""
        self._limiter = limiter
        self._counted: tuple[str, Hashable] | None = None

    def admit(self, service: str, account: str, *, changes: bool, is_root: bool) -> None:
        """Count the request unless it is counted; raises ServiceError Throttling."""
        if self._counted is None:
            quota = STS_REQUESTS if service == "sts" else IAM_CHANGES if changes else IAM_READS
            # The root user counts apart, so that it can revoke a user who uses up the account's quota.
            self._limiter.admit(quota, (account, is_root))
            self._counted = quota, (account, is_root)

    def charge_response(self, size: int) -> None:
        """Count a long response as further requests."""
        if self._counted is not None:
            self._limiter.charge(*self._counted, size // RESPONSE_BYTES_PER_REQUEST)
