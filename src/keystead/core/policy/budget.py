"""Limits on the CPU cost of policy evaluation, counted in steps (``spec/policy.md``).

Customers write the policies, and all accounts share the security modules. Without these limits, one account could deny
service to the others with policies that are expensive to evaluate.
"""

from collections.abc import Callable
from typing import Final

from keystead.errors import ServiceError

MAX_EVALUATION_STEPS: Final = 100_000
"""Limit for one decision, or for parsing one policy. A step takes 0.1 to 0.4 µs."""
MAX_STEPS_EXEMPT_FROM_RATE_LIMIT: Final = 2_000
"""Work of up to this many steps is never throttled or charged. Nearly every policy needs fewer."""
EVALUATION_STEPS_PER_MS: Final = 1_000
"""Sustained rate of steps that one account may use."""
CPU_BURST_ALLOWANCE_PER_ACCOUNT_MS: Final = 250
"""How far an account may get ahead of its sustained rate before it is throttled."""
_MAX_RATE_LIMIT_DEBT_MS: Final = CPU_BURST_ALLOWANCE_PER_ACCOUNT_MS + MAX_EVALUATION_STEPS // EVALUATION_STEPS_PER_MS
"""The furthest that an account can get ahead of its sustained rate: a full burst plus one maximal evaluation."""


class PolicyEvaluationBudget:
    """The steps that remain for one policy decision, or for parsing one policy."""

    __slots__ = ("_limit", "left")

    def __init__(self, steps: int = MAX_EVALUATION_STEPS) -> None:
        self._limit = steps
        self.left = steps

    @property
    def spent(self) -> int:
        """The number of policy evaluation steps charged to this budget so far."""
        return min(self._limit - self.left, self._limit)

    def spend(self, steps: int) -> None:
        """Charge ``steps`` to the budget. Call this before doing the work.

        Raises LimitExceededException if the budget runs out. If the caller's account is being throttled, the budget is
        smaller than usual, and ThrottlingException is raised instead.
        """
        self.left -= steps
        if self.left >= 0:
            return
        if self._limit < MAX_EVALUATION_STEPS:
            raise ServiceError(
                "ThrottlingException",
                "Your account has exceeded its rate limit for evaluating policies, grants and key lists. "
                f"The limit is {EVALUATION_STEPS_PER_MS} steps per millisecond in each module, and cannot be raised. "
                "Retry later, or use fewer or simpler policies and grants.",
            )
        raise ServiceError(
            "LimitExceededException",
            "The policies that apply to this request take too many steps to evaluate. Use fewer wildcards in them.",
        )


class EvaluationThrottle:
    """A rate limit on policy evaluation for each account. Each module keeps its own counts in memory."""

    def __init__(self) -> None:
        self._debt_until: dict[str, int] = {}
        """For each account, the time in milliseconds until which its rate is already used up."""

    def run[T](self, account: str, now: int, work: Callable[[PolicyEvaluationBudget], T]) -> T:
        """Call ``work`` with a budget, charge the steps it spent to the account, and return its result.

        Raises:
            ServiceError: ThrottlingException if the account is over its rate and the work needs more than
                ``MAX_STEPS_EXEMPT_FROM_RATE_LIMIT``. Exceptions of ``work`` propagate.
        """
        debt_ms = self._get_backlog_ms(account, now)
        budget = (
            PolicyEvaluationBudget(MAX_STEPS_EXEMPT_FROM_RATE_LIMIT)
            if debt_ms > CPU_BURST_ALLOWANCE_PER_ACCOUNT_MS
            else PolicyEvaluationBudget()
        )
        try:
            return work(budget)
        finally:
            if budget.spent > MAX_STEPS_EXEMPT_FROM_RATE_LIMIT:
                self._debt_until = {
                    account: debt_until
                    for account, debt_until in self._debt_until.items()
                    if self._get_backlog_ms(account, now)
                }
                self._debt_until[account] = now + debt_ms + budget.spent // EVALUATION_STEPS_PER_MS

    def _get_backlog_ms(self, account: str, now: int) -> int:
        debt_ms = self._debt_until.get(account, now) - now
        # A backlog above the maximum can only mean that the clock was set back, so it is ignored.
        return debt_ms if 0 < debt_ms <= _MAX_RATE_LIMIT_DEBT_MS else 0
