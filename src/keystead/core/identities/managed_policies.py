"""Managed policies: versioned policies that can be attached to several identities of an account."""

from collections.abc import Iterable, Mapping
from typing import Annotated, Final

import msgspec
from msgspec import Meta
from msgspec.structs import replace

from keystead.core.encoding import Milliseconds
from keystead.core.identities.principals import Identities, Identity
from keystead.identifiers import AccountId

VersionNumber = Annotated[int, Meta(ge=1)]
_DENY_ALL_POLICY: Final = '{"Statement":{"Effect":"Deny","Action":"*","Resource":"*"}}'
"""Replaces an attached policy that is missing. It denies everything, because the missing policy could have denied
anything.
"""


class PolicyVersion(msgspec.Struct, frozen=True, array_like=True):
    """One version of a managed policy. Its text never changes."""

    number: VersionNumber
    text: str
    """Compact JSON."""
    created: Milliseconds


class ManagedPolicy(msgspec.Struct, frozen=True, array_like=True):
    """A standalone policy. Its default version applies to the identities that it is attached to."""

    arn: str
    unique_id: str
    """Never reused."""
    versions: tuple[PolicyVersion, ...]
    """Oldest first."""
    default: VersionNumber
    """Number of the version that is in effect."""
    newest: VersionNumber
    """The highest version number ever assigned. Numbers are not reused."""
    created: Milliseconds = 0
    description: str = ""
    tags: Mapping[str, str] = {}

    @property
    def account(self) -> AccountId:
        """The account that owns the policy."""
        return AccountId(self.arn.split(":")[4])

    @property
    def text(self) -> str:
        """The document of the default version."""
        return next(version.text for version in self.versions if version.number == self.default)


def resolve_all_managed_policies(identities: Identities, policies: Iterable[ManagedPolicy]) -> Identities:
    """Return all identities with each managed policy ARN replaced by its document, ready for policy evaluation."""
    texts = index_default_versions(policies)
    return tuple([resolve_managed_policies(identity, texts) for identity in identities])


def index_default_versions(policies: Iterable[ManagedPolicy]) -> dict[str, str]:
    """Return the document of each managed policy's default version, by ARN."""
    return {policy.arn: policy.text for policy in policies}


def resolve_managed_policies(identity: Identity, texts: Mapping[str, str]) -> Identity:
    """Return the identity with documents in place of policy ARNs. Managed policies follow the inline ones."""
    if not identity.managed and not identity.has_managed_permissions_boundary:
        return identity
    boundary = (
        texts.get(identity.boundary, _DENY_ALL_POLICY)
        if identity.has_managed_permissions_boundary
        else identity.boundary
    )
    attached = [texts.get(arn, _DENY_ALL_POLICY) for arn in identity.managed]
    return replace(identity, policies=(*identity.policies, *attached), boundary=boundary, managed=())
