"""What an operation of AWS STS or AWS IAM is given, and what it returns.

Operations are functions of values. The authentication service authenticates and judges, stores what they change, writes
the trail and seals sessions.
"""

from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Any, Final, Protocol

import msgspec

from keystead.core.identities.last_used import LastUses
from keystead.core.identities.register import AccessKey
from keystead.core.identities.sealing_keys import StoredRegister
from keystead.core.identities.session import StsSession
from keystead.core.identities.store_index import StoreIndex
from keystead.core.policy.compiled import CompiledPolicy
from keystead.core.policy.condition_keys import Values
from keystead.core.policy.principals import Principal
from keystead.core.protocols.aws_json.model import Shape
from keystead.core.protocols.aws_query.rendering import Content
from keystead.core.protocols.proof import AttachedClaims
from keystead.identifiers import AccountId, PrincipalArn

_NOTHING: Final[Mapping[str, Values]] = MappingProxyType({})


class Judge(Protocol):
    """Judges the caller by its policies."""

    def __call__(
        self,
        action: str,
        resource: str,
        context: Mapping[str, Values] = _NOTHING,
        policy: CompiledPolicy | None = None,
        visitor: Principal | None = None,
    ) -> None:
        """Raise ServiceError AccessDenied unless the caller may do this, such as ``iam:GetUser``, to this ARN.

        ``context`` has the condition keys of this very request, beside those that all requests have. ``policy`` is that
        of the resource, as a role has a trust policy. Without one, nobody may do anything in another account.
        ``visitor`` is whom a token shows, if nobody has signed; ``context`` has all condition keys then.
        """


class Caller(msgspec.Struct, frozen=True, kw_only=True):
    """Whoever signed the request."""

    principal: PrincipalArn
    account: AccountId
    access_key_id: str
    attached: AttachedClaims | None
    """None for a root user."""
    account_policies: tuple[str, ...]
    context: Mapping[str, Values]
    """The condition keys that follow from the credentials, the connection and the time."""
    session: StsSession | None = None
    """The session that signed, without its secret; None for a long-term access key."""


class Asked(msgspec.Struct, frozen=True, kw_only=True):
    """What an operation may know and use."""

    stored: StoredRegister
    """The newest register, with secrets, if the operation changes it. Otherwise that in memory, without secret access
    keys."""
    index: StoreIndex
    """Lookup tables of that register. Operations of AWS STS run on the thread that signs proofs, and must use these."""
    caller: Caller | None
    """None for an operation that nobody signs."""
    context: Mapping[str, Values]
    """The condition keys that follow from the connection and the time."""
    now: int
    """Milliseconds since the Unix epoch."""
    new_id: Callable[[str], str]
    """Returns a random unique id with this prefix."""
    new_key: Callable[[str], AccessKey]
    """Returns a random access key whose id has this prefix."""
    judge: Judge
    last_uses: LastUses = {}
    """When access keys and roles were last used."""

    @property
    def signer(self) -> Caller:
        """The caller of an operation that has one."""
        if self.caller is None:
            raise TypeError("nobody signs this operation")
        return self.caller


class TrailEvent(msgspec.Struct, frozen=True):
    """Something that the trail has beside who asked, from where, and when. Never a secret, a token or a policy."""

    name: str
    """Of the operation."""
    resource: str
    """ARN of what was made, changed or used."""
    details: Mapping[str, str] = {}


class Done(msgspec.Struct, frozen=True, kw_only=True):
    """What came of an operation."""

    content: Mapping[str, Content] | None = None
    """The result in the answer; None for an operation without one."""
    stored: StoredRegister | None = None
    """The changed register; None if nothing was changed."""
    session: StsSession | None = None
    """A new session, whose credentials are added to the content."""
    events: tuple[TrailEvent, ...] = ()


class IdentityOperation(msgspec.Struct, frozen=True, kw_only=True):
    """One operation."""

    name: str
    service: str
    """``sts`` or ``iam``."""
    parameters: type[Shape]
    run: Callable[[Asked, Any], Done]
    """Given its parameters; raises ServiceError with a code of the service model."""
    is_signed: bool = True
    """Whether the caller signs the request. Otherwise a token in it shows who asks."""
    changes: bool = False
    """Whether it changes the register, which is locked meanwhile."""
