"""Creates the role session for AssumeRole and AssumeRoleWithWebIdentity."""

from collections.abc import Iterable
from typing import Any, Final, Protocol

import msgspec

from keystead.core.identities.operations.operation import AuditDetails, IamRequestContext, IamResult
from keystead.core.identities.policy_validation import validate_new_policy
from keystead.core.identities.principals import Identity
from keystead.core.identities.session import (
    MAX_POLICIES_AND_TAGS_BYTES,
    MIN_SESSION_SECONDS,
    StsSession,
    check_session,
    describe_session,
    format_principal_arn,
)
from keystead.core.policy.document import PolicyKind
from keystead.core.policy.malformed import quote_value
from keystead.core.protocols.aws_query.decoding import build_validation_error
from keystead.core.protocols.aws_query.rendering import ResponseContent
from keystead.core.protocols.aws_query.sts_shapes import PolicyDescriptorType
from keystead.errors import ServiceError, UsageError

_DEFAULT_DURATION_SECONDS: Final = 3_600
_MAX_MANAGED_SESSION_POLICIES: Final = 10
"""The same limit as in AWS STS."""


class RoleSessionRequest(Protocol):
    """The parameters that AssumeRole and AssumeRoleWithWebIdentity share."""

    @property
    def policy(self) -> str | None:
        """An inline session policy."""

    @property
    def policy_arns(self) -> list[PolicyDescriptorType] | None:
        """Managed policies to use as session policies."""

    @property
    def duration_seconds(self) -> int | None:
        """The requested duration of the session."""


def find_assumable_role(context: IamRequestContext, arn: str) -> Identity | None:
    """Return the role if it exists and has a trust policy. A role without one cannot be assumed.

    Raises ServiceError ValidationError if ``arn`` is not an ARN.
    """
    if not arn.startswith("arn:"):
        raise ServiceError("ValidationError", "RoleArn is not an ARN. Use the form arn:aws:iam::ACCOUNT:role/NAME.")
    role = context.index.identities.get(arn)
    return role if role is not None and role.kind == "role" and role.trust else None


def create_role_session(
    context: IamRequestContext,
    role: Identity,
    request: RoleSessionRequest,
    name: str,
    **session_fields: Any,  # noqa: ANN401
) -> IamResult:
    """Create temporary credentials for the role, and return them as the result of the STS operation.

    ``session_fields`` are passed on to ``StsSession``. The session expires no later than its role chain.

    Raises ServiceError with one of these codes:

    - ValidationError if the role does not allow the requested duration.
    - MalformedPolicyDocument or PackedPolicyTooLarge for invalid or oversized session policies and tags.
    - ExpiredToken if the role chain is revoked or about to expire.
    """
    session = StsSession(
        key=context.generate_access_key("ASIA"),
        arn=role.arn,
        unique_id=role.unique_id,
        name=name,
        issued=context.now,
        expires=context.now,
        policies=(
            *([] if request.policy is None else [validate_new_policy(request.policy, PolicyKind.SESSION)]),
            *_resolve_policy_arns(context, role, request.policy_arns or ()),
        ),
        **session_fields,
    )
    if context.index.revocation_checker.matches_revocation_entry(session):
        raise ServiceError("ExpiredToken", "An operator has revoked the sessions of this role chain. Log in again.")
    seconds = _choose_duration_seconds(request.duration_seconds, role, session)
    session = msgspec.structs.replace(session, expires=context.now + seconds * 1000)
    if session.policies_and_tags_size > MAX_POLICIES_AND_TAGS_BYTES:
        raise ServiceError(
            "PackedPolicyTooLarge",
            f"Packed policy consumes {_compute_packed_size_percent(session)}% of allotted space, "
            "please use smaller policy.",
        )
    try:
        check_session(session, role)
    except UsageError as error:
        raise build_validation_error(error.problem) from None
    event = AuditDetails("AssumeRole", role.arn, describe_session(session))
    return IamResult(content=_render_session(session, role), session=session, events=(event,))


def _choose_duration_seconds(requested: int | None, role: Identity, session: StsSession) -> int:
    if requested is not None and requested > role.longest:
        raise build_validation_error("The requested DurationSeconds exceeds the MaxSessionDuration set for this role.")
    if requested is not None and requested > session.max_seconds_under_role_chaining:
        raise build_validation_error(
            "The requested DurationSeconds exceeds the 1 hour session limit for roles assumed by role chaining"
        )
    seconds = min(requested or _DEFAULT_DURATION_SECONDS, session.max_duration_seconds)
    if seconds < MIN_SESSION_SECONDS:
        raise ServiceError(
            "ExpiredToken", "Role chaining is limited to 12 hours after the original login. Log in again."
        )
    return seconds


def _resolve_policy_arns(
    context: IamRequestContext, role: Identity, descriptors: Iterable[PolicyDescriptorType]
) -> Iterable[str]:
    """Yield the current documents of managed policies; raises ServiceError if the role's account lacks one."""
    arns = [descriptor.arn for descriptor in descriptors]
    if len(arns) > _MAX_MANAGED_SESSION_POLICIES:
        raise build_validation_error(
            f"At most {_MAX_MANAGED_SESSION_POLICIES} managed policies can be used as session policies."
        )
    texts = context.index.policy_texts
    for arn in arns:
        if arn is None or arn not in texts or arn.split(":")[4] != role.account:
            raise ServiceError(
                "MalformedPolicyDocument",
                f"The session policy {quote_value(arn)} does not exist in the role's account.",
            )
        yield texts[arn]


def _render_session(session: StsSession, role: Identity) -> dict[str, ResponseContent]:
    user = {"AssumedRoleId": f"{role.unique_id}:{session.name}", "Arn": format_principal_arn(role, session)}
    content: dict[str, ResponseContent] = {"AssumedRoleUser": user}
    if session.policies or session.tags:
        content["PackedPolicySize"] = str(_compute_packed_size_percent(session))
    if session.source_identity:
        content["SourceIdentity"] = session.source_identity
    return content


def _compute_packed_size_percent(session: StsSession) -> int:
    """Return the size of the session's policies and tags as a percentage of the limit, rounded up."""
    return -(-session.policies_and_tags_size * 100 // MAX_POLICIES_AND_TAGS_BYTES)
