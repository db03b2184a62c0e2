"""Creates the role session for AssumeRole and AssumeRoleWithWebIdentity."""

from collections.abc import Iterable
from typing import Any, Final, Protocol

import msgspec

from keystead.core.identities.operations.operation import Asked, Done, TrailEvent
from keystead.core.identities.register import Identity
from keystead.core.identities.session import (
    SHORTEST,
    SIZE,
    StsSession,
    check_session,
    describe_session,
    session_principal,
)
from keystead.core.policy.document import PolicyKind, parse
from keystead.core.protocols.aws_query.decoding import invalid
from keystead.core.protocols.aws_query.rendering import Content
from keystead.core.protocols.aws_query.sts_shapes import PolicyDescriptorType
from keystead.errors import ServiceError, UsageError

_DEFAULT: Final = 3_600
_MOST_MANAGED: Final = 10
"""The same limit as in AWS STS."""
_COMPACT: Final = -1


class RoleRequest(Protocol):
    """The parameters that AssumeRole and AssumeRoleWithWebIdentity share."""

    @property
    def role_session_name(self) -> str:
        """The name of the session."""

    @property
    def policy(self) -> str | None:
        """An inline session policy."""

    @property
    def policy_arns(self) -> list[PolicyDescriptorType] | None:
        """Managed policies to use as session policies."""

    @property
    def duration_seconds(self) -> int | None:
        """The requested duration of the session."""


def find_role(asked: Asked, arn: str) -> Identity | None:
    """Return the role if it exists and has a trust policy. A role without one cannot be assumed."""
    found = asked.index.identities.get(arn)
    return found if found is not None and found.kind == "role" and found.trust else None


def open_session(asked: Asked, role: Identity, request: RoleRequest, **members: Any) -> Done:  # noqa: ANN401
    """Return a result with a new session of the role. ``session_fields`` are further fields of the session.

    The session expires no later than its role chain. Raises ServiceError ValidationError for a duration that the role
    does not allow, MalformedPolicyDocument, PackedPolicyTooLarge, or ExpiredToken if the chain is revoked or about to
    expire.
    """
    session = StsSession(
        key=asked.new_key("ASIA"),
        arn=role.arn,
        unique_id=role.unique_id,
        name=request.role_session_name,
        issued=asked.now,
        expires=asked.now,
        policies=(*_inline(request.policy), *_managed(asked, role, request.policy_arns or ())),
        **members,
    )
    if asked.index.session_ends.was_ended(session):
        raise ServiceError("ExpiredToken", "An operator has revoked the sessions of this role chain. Log in again.")
    seconds = _seconds(request.duration_seconds, role, session)
    session = msgspec.structs.replace(session, expires=asked.now + seconds * 1000)
    if session.size > SIZE:
        raise ServiceError(
            "PackedPolicyTooLarge",
            f"Packed policy consumes {_share(session)}% of allotted space, please use smaller policy.",
        )
    try:
        check_session(session, role)
    except UsageError as error:
        raise invalid(error.problem) from None
    event = TrailEvent("AssumeRole", role.arn, describe_session(session))
    return Done(content=_content(session, role), session=session, events=(event,))


def _seconds(wanted: int | None, role: Identity, session: StsSession) -> int:
    if wanted is not None and wanted > role.longest:
        raise invalid("The requested DurationSeconds exceeds the MaxSessionDuration set for this role.")
    if wanted is not None and wanted > session.longest_link:
        raise invalid(
            "The requested DurationSeconds exceeds the 1 hour session limit for roles assumed by role chaining"
        )
    seconds = min(wanted or _DEFAULT, session.longest)
    if seconds < SHORTEST:
        raise ServiceError("ExpiredToken", "The first session of this chain began 12 hours ago. Log in again.")
    return seconds


def _inline(policy: str | None) -> Iterable[str]:
    if policy is not None:
        parse(policy, PolicyKind.SESSION)
        yield msgspec.json.format(policy, indent=_COMPACT)


def _managed(asked: Asked, role: Identity, named: Iterable[PolicyDescriptorType]) -> Iterable[str]:
    """Yield the current documents of managed policies; raises ServiceError if the role's account lacks one."""
    arns = [one.arn for one in named]
    if len(arns) > _MOST_MANAGED:
        raise invalid(f"At most {_MOST_MANAGED} managed policies can be used as session policies.")
    texts = asked.index.policy_texts
    for arn in arns:
        if arn is None or arn not in texts or arn.split(":")[4] != role.account:
            raise ServiceError("MalformedPolicyDocument", "One of the PolicyArns does not exist in the role's account.")
        yield texts[arn]


def _content(session: StsSession, role: Identity) -> dict[str, Content]:
    user = {"AssumedRoleId": f"{role.unique_id}:{session.name}", "Arn": session_principal(role, session)}
    content: dict[str, Content] = {"AssumedRoleUser": user}
    if session.policies or session.tags:
        content["PackedPolicySize"] = str(_share(session))
    if session.source_identity:
        content["SourceIdentity"] = session.source_identity
    return content


def _share(session: StsSession) -> int:
    """Return how much of their size limit the session's policies and tags use, rounded up."""
    return -(-session.size * 100 // SIZE)
