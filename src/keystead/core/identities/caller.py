"""Turns the authentication service's claims about a caller into the principal and policies used for authorization.

This is the only file of the package that the security module loads, so it must not import the identity store.
"""

from collections.abc import Mapping

from keystead.core.policy.document import PolicyKind
from keystead.core.policy.principals import Principal, build_principal
from keystead.core.protocols.proof import ORIGINAL_CALLER_CONTEXT_KEY, IdentityPolicyClaims
from keystead.primitives.cache import cache_results


def build_caller_principal(arn: str, attached: IdentityPolicyClaims | None, context: Mapping[str, object]) -> Principal:
    """Return the calling principal with all of its names; raises FormatError for an ARN that cannot make requests."""
    if attached is None:
        return _build_cached_principal(arn, "", None, "", False)  # noqa: FBT003 - the cache takes no keywords
    issuer, is_web_identity, _ = str(context.get(ORIGINAL_CALLER_CONTEXT_KEY, "")).partition("|")
    provider = issuer if is_web_identity else ""
    return _build_cached_principal(arn, attached.role, attached.unique_id, provider, bool(attached.boundary))


@cache_results("principals", lambda _principal, arn, role, *_: 1_000 + 2 * len(arn) + len(role))
def _build_cached_principal(arn: str, role: str, unique_id: str | None, provider: str, bounded: bool) -> Principal:  # noqa: FBT001 - as above
    return build_principal(arn, role=role or None, unique_id=unique_id, provider=provider, bounded=bounded)


def list_attached_policies(
    attached: IdentityPolicyClaims | None, account_policies: tuple[str, ...]
) -> tuple[tuple[PolicyKind, str], ...]:
    """Return the policies attached to the caller and to its account, each with its kind."""
    account_wide = tuple([(PolicyKind.ACCOUNT, text) for text in account_policies])
    if attached is None:
        return account_wide
    return (
        *account_wide,
        *((PolicyKind.IDENTITY, text) for text in attached.policies),
        *((PolicyKind.BOUNDARY, text) for text in (attached.boundary,) if text),
        *((PolicyKind.SESSION, text) for text in attached.session_policies),
    )
