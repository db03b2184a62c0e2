"""Policy decisions: allowed, explicit deny or implicit deny, and the reason. ``require`` enforces a decision."""

from typing import Final, NoReturn, TypeAlias

import msgspec

from keystead.core.policy.document import PolicyKind
from keystead.core.policy.request import EVERY_KEY, EVERY_MULTI_REGION_KEY, EvaluationRequest
from keystead.errors import ServiceError

THIS: Final = " on this resource"
CIPHERTEXT: Final = " on the resource associated with this ciphertext"
"""Replaces the ARN of a key that must not be revealed."""
_UNKNOWN: Final = (
    "because the resource does not exist in this Region, no resource-based policies allow access, "
    "or a resource-based policy explicitly denies access"
)


class MatchedStatement(msgspec.Struct, frozen=True, gc=False):
    """A policy statement that matched."""

    kind: PolicyKind
    statement: int
    """Its position, from 1."""
    sid: str | None


class MatchedGrant(msgspec.Struct, frozen=True, gc=False):
    """A grant that matched."""

    id: str


class RootUserAccess(msgspec.Struct, frozen=True, gc=False):
    """The root user has all permissions of the account."""


DecisionReason: TypeAlias = MatchedStatement | MatchedGrant | RootUserAccess


class _Decision(msgspec.Struct, frozen=True, gc=False):
    def __bool__(self) -> NoReturn:
        raise TypeError("a decision has no truth value: use require")


class Allowed(_Decision, frozen=True, gc=False):
    """The request is allowed."""

    reasons: tuple[DecisionReason, ...]
    """The resource's policy or grant first, then the identity policy if one was needed."""


class ExplicitDeny(_Decision, frozen=True, gc=False):
    """A statement denies the request, which overrides every allow."""

    reason: MatchedStatement


class ImplicitDeny(_Decision, frozen=True, gc=False):
    """No statement denies the request, but a required allow is missing."""

    missing: PolicyKind
    """The first kind of policy without a required allow."""


Denial: TypeAlias = ExplicitDeny | ImplicitDeny
PolicyDecision: TypeAlias = Allowed | Denial


def require(decision: PolicyDecision, request: EvaluationRequest) -> Allowed:
    """Return the decision if it allows the request.

    Raises:
        ServiceError: AccessDeniedException if it does not, worded as AWS KMS does.
    """
    if isinstance(decision, Allowed):
        return decision
    raise AccessDenied(decision, request)


class AccessDenied(ServiceError):
    """AccessDeniedException with the resource and the reason.

    Does not reveal whether another account's key exists to callers that its policy does not allow.
    """

    def __init__(self, decision: Denial, request: EvaluationRequest) -> None:
        # An explicit deny in the caller's own policies says nothing about what the key's policy allows.
        is_stranger = isinstance(decision, ExplicitDeny) or decision.missing is PolicyKind.KEY
        self._request = request
        self._reason = _UNKNOWN if is_stranger and _is_foreign(request) else reason_for_denial(decision, request)
        where = THIS if self._reason is _UNKNOWN else _resource_text(request)
        super().__init__("AccessDeniedException", _message(request.principal.arn, request.action, where, self._reason))

    @property
    def hides_resource(self) -> bool:
        """Whether the caller must not learn that the resource exists."""
        return self._reason is _UNKNOWN

    def of_ciphertext(self) -> ServiceError:
        """Return the error for a key named by a ciphertext alone: without its ARN if it is another account's."""
        request = self._request
        if not _is_foreign(request):
            return self
        return ServiceError(self.code, _message(request.principal.arn, request.action, CIPHERTEXT, self._reason))


def unknown_resource(principal: str, action: str, where: str = THIS) -> ServiceError:
    """Return the error for another account's key that does not exist: the same as a denial by its policy."""
    return ServiceError("AccessDeniedException", _message(principal, action, where, _UNKNOWN))


def _message(principal: str, action: str, where: str, reason: str) -> str:
    return f"User: {principal} is not authorized to perform: {action}{where} {reason}"


def _is_foreign(request: EvaluationRequest) -> bool:
    return request.principal.account != request.resource_account


def _resource_text(request: EvaluationRequest) -> str:
    """Return the resource for the message. AWS KMS names none for the tags of a key that does not exist yet."""
    is_new = request.resource.endswith((f":key/{EVERY_KEY}", f":key/{EVERY_MULTI_REGION_KEY}"))
    return "" if is_new else f" on resource: {request.resource}"


def reason_for_denial(decision: Denial, request: EvaluationRequest) -> str:
    """Return the reason, worded as AWS KMS does."""
    if isinstance(decision, ImplicitDeny):
        return f"because no {decision.missing.value} allows the {request.action} action"
    kind = decision.reason.kind
    return f"with an explicit deny in {'an' if kind is PolicyKind.IDENTITY else 'a'} {kind.value}"
