"""Request quotas: combines the rates that an operator configured with the defaults."""

from collections.abc import Iterable, Mapping
from typing import Final

from keystead.core.identities.request_quotas import DEFAULT_RATES as IDENTITY_RATES
from keystead.core.operations.quotas import SHARED_QUOTA_RATES
from keystead.errors import UsageError
from keystead.host.arguments import parse_unique_pairs

ALL_QUOTAS: Final = "all"
"""The quota name that sets the rate of every quota that is not named individually."""
_DOCUMENTATION_HINT: Final = "see docs/reference/request-quotas.md"


def parse_options(options: Iterable[str]) -> dict[str, float]:
    """Parse ``NAME=RATE`` options; raises UsageError."""
    configured = {}
    for name, rate in parse_unique_pairs(options, "--request-quota").items():
        try:
            configured[name] = float(rate)
        except ValueError:
            raise UsageError(
                f"{rate!r} is not a rate for {name}", f"write NAME=RATE, such as CreateKey=20; {_DOCUMENTATION_HINT}"
            ) from None
    check_rates(configured)
    return configured


def compute_rates(configured: Mapping[str, float], front_ends: int = 1) -> dict[str, float]:
    """Return each request quota as requests per second for one front end, dividing it among ``front_ends``.

    Raises UsageError for an unknown name or an invalid rate.
    """
    check_rates(configured)
    return {
        name: _choose_rate(configured, name, default) / front_ends for name, default in _load_default_rates().items()
    }


def compute_rate_of_shared_quota(configured: Mapping[str, float], quota: str) -> float:
    """Return the rate limit of a quota that several operations share; raises UsageError for an invalid quota."""
    check_rates(configured)
    return _choose_rate(configured, quota, SHARED_QUOTA_RATES[quota])


def compute_sts_and_iam_rate_limits(configured: Mapping[str, float]) -> dict[str, float]:
    """Return the rates of the AWS STS and AWS IAM quotas; raises UsageError for an invalid quota."""
    check_rates(configured)
    return {name: _choose_rate(configured, name, default) for name, default in IDENTITY_RATES.items()}


def _choose_rate(configured: Mapping[str, float], quota: str, default: float) -> float:
    return configured.get(quota, configured.get(ALL_QUOTAS, default))


def check_rates(configured: Mapping[str, float]) -> None:
    """Raise UsageError for an unknown quota or an invalid rate."""
    for name, rate in configured.items():
        if name != ALL_QUOTAS and name not in IDENTITY_RATES and name not in _load_default_rates():
            raise UsageError(f"there is no request quota {name}", _DOCUMENTATION_HINT)
        if not rate > 0:
            raise UsageError(
                f"{rate:g} requests per second is not a valid rate for {name}",
                f"specify a number greater than 0, or 'inf' for no limit; {_DOCUMENTATION_HINT}",
            )


def _load_default_rates() -> Mapping[str, float]:
    from keystead.core.operations.table import REQUEST_QUOTAS  # noqa: PLC0415  # slow to import, and often not needed

    return REQUEST_QUOTAS
