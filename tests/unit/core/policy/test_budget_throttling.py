"""Throttling of policy evaluation by account."""

import pytest

from keystead.core.policy.budget import (
    CPU_BURST_ALLOWANCE_PER_ACCOUNT_MS,
    EVALUATION_STEPS_PER_MS,
    MAX_EVALUATION_STEPS,
    MAX_STEPS_EXEMPT_FROM_RATE_LIMIT,
    EvaluationThrottle,
    PolicyEvaluationBudget,
)
from keystead.errors import ServiceError

HALF_BUDGET_STEPS = MAX_EVALUATION_STEPS // 2
NOW = 1_790_000_000_000


def _spend(shares: EvaluationThrottle, steps: int, now: int = NOW, account: str = "111122223333") -> None:
    def work(budget: PolicyEvaluationBudget) -> None:
        budget.spend(steps)

    shares.run(account, now, work)


def _make_exhausted_throttle() -> EvaluationThrottle:
    shares = EvaluationThrottle()
    for _ in range(CPU_BURST_ALLOWANCE_PER_ACCOUNT_MS * EVALUATION_STEPS_PER_MS // HALF_BUDGET_STEPS + 1):
        _spend(shares, HALF_BUDGET_STEPS)
    return shares


def test_expensive_work_is_throttled_over_the_rate() -> None:
    """Cheap work and other accounts are not."""
    shares = _make_exhausted_throttle()
    with pytest.raises(ServiceError, match="exceeded its rate limit") as refused:
        _spend(shares, MAX_STEPS_EXEMPT_FROM_RATE_LIMIT + 1)
    assert refused.value.code == "ThrottlingException"
    for _ in range(1_000):
        _spend(shares, MAX_STEPS_EXEMPT_FROM_RATE_LIMIT)
    _spend(shares, HALF_BUDGET_STEPS, account="444455556666")


def test_throttling_ends_with_time() -> None:
    """However much work was refused meanwhile."""
    shares = _make_exhausted_throttle()
    for _ in range(1_000):
        with pytest.raises(ServiceError):
            _spend(shares, HALF_BUDGET_STEPS)
    _spend(shares, HALF_BUDGET_STEPS, NOW + HALF_BUDGET_STEPS // EVALUATION_STEPS_PER_MS)


def test_work_over_budget_counts() -> None:
    """It kept the module busy as well."""
    shares = EvaluationThrottle()
    for _ in range(CPU_BURST_ALLOWANCE_PER_ACCOUNT_MS * EVALUATION_STEPS_PER_MS // MAX_EVALUATION_STEPS + 1):
        with pytest.raises(ServiceError, match="too many steps"):
            _spend(shares, MAX_EVALUATION_STEPS + 1)
    with pytest.raises(ServiceError, match="exceeded its rate limit"):
        _spend(shares, HALF_BUDGET_STEPS)


def test_setting_the_clock_back_does_not_throttle() -> None:
    """Usage in the future is discarded."""
    _spend(_make_exhausted_throttle(), HALF_BUDGET_STEPS, NOW - 86_400_000)
