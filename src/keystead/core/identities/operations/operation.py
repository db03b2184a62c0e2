"""The inputs and results of STS and IAM operations.

Operations are pure functions. The authentication service authenticates the caller, evaluates policies, stores changes,
writes the audit trail and seals session tokens.
"""

from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Any, Final, Protocol

import msgspec

from keystead.core.identities.last_used import LastUses
from keystead.core.identities.principals import AccessKey
from keystead.core.identities.session import StsSession
from keystead.core.identities.store import IdentityStore
from keystead.core.identities.store_index import IdentityStoreIndex
from keystead.core.policy.compiled import CompiledPolicy
from keystead.core.policy.condition_keys import ConditionValue
from keystead.core.policy.principals import Principal
from keystead.core.protocols.aws_json.model import Shape
from keystead.core.protocols.aws_query.rendering import ResponseContent
from keystead.core.protocols.proof import IdentityPolicyClaims
from keystead.identifiers import AccountId, PrincipalArn

_EMPTY_CONDITION_CONTEXT: Final[Mapping[str, ConditionValue]] = MappingProxyType({})


class Authorizer(Protocol):
    """Evaluates the policies that apply to the caller."""

    def __call__(
        self,
        action: str,
        resource: str,
        context: Mapping[str, ConditionValue] = _EMPTY_CONDITION_CONTEXT,
        policy: CompiledPolicy | None = None,
        federated_principal: Principal | None = None,
    ) -> None:
        """Raise ServiceError AccessDenied unless the caller may perform the action on the resource.

        ``context`` has the condition keys that are specific to this request. ``policy`` is the resource's own policy,
        such as a role's trust policy; without one, all access across accounts is denied. ``federated_principal`` is the
        subject of a web identity token in an unsigned request; ``context`` must then have all condition keys.
        """


class Caller(msgspec.Struct, frozen=True, kw_only=True):
    """The authenticated principal that signed the request."""

    principal: PrincipalArn
    account: AccountId
    access_key_id: str
    attached: IdentityPolicyClaims | None
    """The caller's unique id and policies; None for a root user."""
    account_policies: tuple[str, ...]
    context: Mapping[str, ConditionValue]
    """The condition keys that derive from the credentials, the connection and the time."""
    session: StsSession | None = None
    """The temporary credentials that signed the request, without their secret; None for a long-term access key."""


class IamRequestContext(msgspec.Struct, frozen=True, kw_only=True):
    """The state and functions that an STS or IAM operation can use."""

    store: IdentityStore
    """The identity store. For a mutating operation, the newest version including secret access keys.

    For other operations, the version in memory without secret access keys.
    """
    index: IdentityStoreIndex
    """Lookup tables for the store. STS operations must use them instead of scanning the store, because they run on the
    thread that also authenticates all KMS requests.
    """
    caller: Caller | None
    """None for an unsigned operation."""
    condition_values: Mapping[str, ConditionValue]
    """The condition keys that derive from the connection and the time."""
    now: int
    """Milliseconds since the Unix epoch."""
    generate_id: Callable[[str], str]
    """Returns a random unique id with this prefix."""
    generate_access_key: Callable[[str], AccessKey]
    """Returns a random access key whose id has this prefix."""
    authorize: Authorizer
    last_uses: LastUses = {}
    """When access keys and roles were last used."""

    @property
    def authenticated_caller(self) -> Caller:
        """The caller of a signed operation; raises TypeError for an unsigned one."""
        if self.caller is None:
            raise TypeError("cannot get the authenticated caller, because the request is not signed")
        return self.caller


class AuditDetails(msgspec.Struct, frozen=True):
    """The operation-specific part of an audit event. It never contains a secret, a token or a policy."""

    name: str
    """The name of the operation."""
    resource: str
    """The ARN of the resource that was created, changed or used."""
    details: Mapping[str, str] = {}


class IamResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of an STS or IAM operation: response content, updated store, new session and audit details."""

    content: Mapping[str, ResponseContent] | None = None
    """The result element of the response; None if the operation has none."""
    updated_store: IdentityStore | None = None
    """None if the operation changed nothing."""
    session: StsSession | None = None
    """A new session, whose credentials are added to the response."""
    events: tuple[AuditDetails, ...] = ()


class IdentityOperation(msgspec.Struct, frozen=True, kw_only=True):
    """The definition of one STS or IAM operation."""

    name: str
    service: str
    """``sts`` or ``iam``."""
    parameters: type[Shape]
    run: Callable[[IamRequestContext, Any], IamResult]
    """Performs the operation on the decoded parameters; raises ServiceError with a code from the service model."""
    is_signed: bool = True
    """Whether the caller signs the request. Otherwise a token in the request identifies the caller."""
    mutates: bool = False
    """Whether the operation changes the identity store, which is locked while it runs."""
