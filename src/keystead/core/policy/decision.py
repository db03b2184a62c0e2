"""Policy decisions (allow, explicit deny, implicit deny) and their reasons. ``require_allowed`` enforces one."""

from typing import Final, NoReturn, TypeAlias

import msgspec

from keystead.core.policy.document import PolicyKind
from keystead.core.policy.equivalents import get_aws_equivalent
from keystead.core.policy.request import ANY_KEY_WILDCARD, WILDCARD_FOR_MULTI_REGION_KEY_IDS, EvaluationRequest
from keystead.errors import ServiceError

DESCRIBE_DOMAIN_ACTION: Final = "keystead:DescribeDomain"
"""An account has this permission only if the operators grant it explicitly (``spec/domain-description.md``)."""
SHRED_ACTION: Final = "keystead:ShredKey"
ERASE_ACTION: Final = "keystead:ShredAccountKey"
"""Named exactly in an identity policy, this extends its ShredKey to the keys whose policies the account may change."""
NAMED_KEY_ADVICE: Final = (
    "To create a key with its name and tags, call Keystead.CreateKey with NewKeyName and without a Policy, "
    "as keystead key create and the library keystead-client do"
)
ERROR_TEXT_ON_THIS_RESOURCE: Final = " on this resource"
ERROR_TEXT_ON_CIPHERTEXT_RESOURCE: Final = " on the resource associated with this ciphertext"
"""Stands in an error message in place of the ARN of a key that must not be revealed."""
_UNKNOWN_RESOURCE_REASON: Final = (
    "because the resource does not exist in this Region, no resource-based policies allow access, "
    "or a resource-based policy explicitly denies access"
)


class MatchedStatement(msgspec.Struct, frozen=True, gc=False):
    """A policy statement that matched."""

    kind: PolicyKind
    statement: int
    """The position of the statement in its policy, starting at 1."""
    sid: str | None


class MatchedGrant(msgspec.Struct, frozen=True, gc=False):
    """A grant that matched."""

    id: str


class RootUserAccess(msgspec.Struct, frozen=True, gc=False):
    """The reason for allowing a request of the root user, who has all permissions of the account."""


DecisionReason: TypeAlias = MatchedStatement | MatchedGrant | RootUserAccess


class _Decision(msgspec.Struct, frozen=True, gc=False):
    def __bool__(self) -> NoReturn:
        # Otherwise `if decision:` would be true for a denial too, and would grant access.
        raise TypeError("a policy decision cannot be used as a boolean: call require_allowed")


class Allow(_Decision, frozen=True, gc=False):
    """The decision that the request is allowed."""

    reasons: tuple[DecisionReason, ...]
    """First the statement or grant on the resource, then the identity policy statement if one was needed."""


class ExplicitDeny(_Decision, frozen=True, gc=False):
    """A statement denies the request, which overrides every allow."""

    reason: MatchedStatement


class ImplicitDeny(_Decision, frozen=True, gc=False):
    """No statement denies the request, but a required allow is missing."""

    missing: PolicyKind
    """The first kind of policy that had to allow the request and did not."""


Denial: TypeAlias = ExplicitDeny | ImplicitDeny
PolicyDecision: TypeAlias = Allow | Denial


def require_allowed(decision: PolicyDecision, request: EvaluationRequest) -> Allow:
    """Return the decision if it allows the request.

    Raises:
        ServiceError: AccessDeniedException if it denies the request, with the wording of AWS KMS.
    """
    if isinstance(decision, Allow):
        return decision
    raise AccessDenied(decision, request)


class AccessDenied(ServiceError):
    """AccessDeniedException, with the resource and the reason in its message.

    If the key belongs to another account and its policy does not allow the caller, the message is the same as for a key
    that does not exist. This stops callers from probing for other accounts' keys.
    """

    def __init__(self, decision: Denial, request: EvaluationRequest) -> None:
        # Evaluation stops at an explicit deny, so it is then unknown whether the key policy allows the caller. Hide
        # another account's key in that case too.
        key_policy_may_deny = isinstance(decision, ExplicitDeny) or decision.missing is PolicyKind.KEY
        self.is_explicit = isinstance(decision, ExplicitDeny)
        self._request = request
        self._reason = (
            _UNKNOWN_RESOURCE_REASON
            if key_policy_may_deny and _is_cross_account(request)
            else _format_reason_for_caller(decision, request)
        )
        equivalents = get_aws_equivalent(request.action).actions
        if equivalents and isinstance(decision, ExplicitDeny) and not self.hides_resource:
            self._reason += f" (a Deny of {' or '.join(equivalents)} also applies to this action)"
        resource_text = (
            ERROR_TEXT_ON_THIS_RESOURCE if self._reason is _UNKNOWN_RESOURCE_REASON else _format_resource(request)
        )
        super().__init__(
            "AccessDeniedException",
            _format_denial_message(request.principal.arn, request.action, resource_text, self._reason),
        )

    @property
    def hides_resource(self) -> bool:
        """Whether the caller must not learn that the resource exists."""
        return self._reason is _UNKNOWN_RESOURCE_REASON

    def hide_foreign_key_arn(self) -> ServiceError:
        """Return this error without the key's ARN if the key belongs to another account.

        This is for requests that identify the key only through a ciphertext.
        """
        request = self._request
        if not _is_cross_account(request):
            return self
        return ServiceError(
            self.code,
            _format_denial_message(
                request.principal.arn, request.action, ERROR_TEXT_ON_CIPHERTEXT_RESOURCE, self._reason
            ),
        )


def build_unknown_resource_error(
    principal: str, action: str, resource_text: str = ERROR_TEXT_ON_THIS_RESOURCE
) -> ServiceError:
    """Return the error for a key in another account that does not exist.

    The error looks like a denial by a key policy, so that it does not reveal whether the key exists.
    """
    return ServiceError(
        "AccessDeniedException", _format_denial_message(principal, action, resource_text, _UNKNOWN_RESOURCE_REASON)
    )


def _format_denial_message(principal: str, action: str, resource_text: str, reason: str) -> str:
    return f"User: {principal} is not authorized to perform: {action}{resource_text} {reason}"


def _is_cross_account(request: EvaluationRequest) -> bool:
    return request.principal.account != request.resource_account


def _format_resource(request: EvaluationRequest) -> str:
    """Format the resource for a denial message. AWS KMS omits it when tagging a key that does not exist yet."""
    is_new = request.resource.endswith((f":key/{ANY_KEY_WILDCARD}", f":key/{WILDCARD_FOR_MULTI_REGION_KEY_IDS}"))
    return "" if is_new else f" on resource: {request.resource}"


def _format_reason_for_caller(decision: Denial, request: EvaluationRequest) -> str:
    """Return the reason for a denial, and the way out if the obvious one would open the keys of others."""
    reason = format_denial_reason(decision, request)
    if decision != ImplicitDeny(PolicyKind.IDENTITY):
        return reason
    if request.action == "kms:CreateAlias" and request.resource.split(":", 5)[-1].startswith("key/"):
        return f"because the caller may not name this existing key. {NAMED_KEY_ADVICE}"
    if request.action == "kms:TagResource" and not _format_resource(request):
        return f"{reason}. {NAMED_KEY_ADVICE}"
    return reason


def format_denial_reason(decision: Denial, request: EvaluationRequest) -> str:
    """Return the reason for a denial, with the wording of AWS KMS."""
    if isinstance(decision, ImplicitDeny):
        reason = f"because no {decision.missing.value} allows the {request.action} action"
        if request.action == DESCRIBE_DOMAIN_ACTION and decision.missing is PolicyKind.ACCOUNT:
            return f"{reason}. Operators allow it as described in docs/how-to/own-operations.md"
        return reason
    kind = decision.reason.kind
    return f"with an explicit deny in {'an' if kind is PolicyKind.IDENTITY else 'a'} {kind.value}"
