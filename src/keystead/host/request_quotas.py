"""Request quotas: combines the rates that an operator configured with the defaults."""

from collections.abc import Iterable, Mapping
from typing import Final

from keystead.core.identities.request_quotas import DEFAULT_RATES as IDENTITY_RATES
from keystead.core.operations.quotas import SHARED
from keystead.errors import UsageError

ALL: Final = "all"
"""The quota name that sets the rate of every quota that is not named individually."""
_SEE: Final = "see docs/reference/request-quotas.md"


def read(options: Iterable[str]) -> dict[str, float]:
    """Parse ``NAME=RATE`` options; raises UsageError."""
    chosen = {}
    for option in options:
        name, _, rate = option.partition("=")
        try:
            chosen[name] = float(rate)
        except ValueError:
            raise UsageError(
                f"{option!r} is not a request quota", f"write NAME=RATE, such as CreateKey=20; {_SEE}"
            ) from None
    _require_valid(chosen)
    return chosen


def rates(chosen: Mapping[str, float], front_ends: int = 1) -> dict[str, float]:
    """Return each quota's rate, in requests per second, for one of several front ends that share it.

    Raises UsageError for an unknown name or an invalid rate.
    """
    _require_valid(chosen)
    return {name: _rate(chosen, name, default) / front_ends for name, default in _quotas().items()}


def shared_rate(chosen: Mapping[str, float], quota: str) -> float:
    """Return the rate of one quota that several operations share; raises like ``compute_rates``."""
    _require_valid(chosen)
    return _rate(chosen, quota, SHARED[quota])


def compute_identity_rates(chosen: Mapping[str, float]) -> dict[str, float]:
    """Return the rates of the AWS STS and AWS IAM quotas; raises like ``compute_rates``."""
    _require_valid(chosen)
    return {name: _rate(chosen, name, default) for name, default in IDENTITY_RATES.items()}


def _rate(chosen: Mapping[str, float], quota: str, default: float) -> float:
    return chosen.get(quota, chosen.get(ALL, default))


def _require_valid(chosen: Mapping[str, float]) -> None:
    for name, rate in chosen.items():
        if name != ALL and name not in IDENTITY_RATES and name not in _quotas():
            raise UsageError(f"there is no request quota {name}", _SEE)
        if not rate > 0:
            raise UsageError(
                f"{rate:g} requests per second is not a valid rate for {name}",
                f"choose more than 0, or inf for no limit; {_SEE}",
            )


def _quotas() -> Mapping[str, float]:
    from keystead.core.operations.table import QUOTAS  # noqa: PLC0415  # slow to import, and often not needed

    return QUOTAS
