"""Keys with signers: each request to use or change them needs a signature that the module has verified.

The authentication service, policies and grants have no say in it (``spec/signed-requests.md``, section 4).
"""

from collections.abc import Iterable

from keystead.core.keys.metadata import MOST_SIGNERS
from keystead.core.keys.record import OpenedKey
from keystead.core.operations.context import AdmittedPolicy, OperationContext
from keystead.core.operations.lookup import Keys, Lookup
from keystead.core.operations.references import AliasNamed, any_reference, existing_alias
from keystead.core.policy.decision import THIS
from keystead.core.policy.malformed import malformed
from keystead.errors import ServiceError


def require_signature(context: OperationContext, keys: Iterable[OpenedKey]) -> None:
    """Raise AccessDeniedException unless one of the signers of each key that has some signed the request."""
    signed = context.claims.signed
    for key in keys:
        signers = key.metadata.signers
        if signers and (signed is None or signed.signer not in signers):
            is_own = key.metadata.account == context.account
            raise ServiceError(
                "AccessDeniedException",
                f"User: {context.claims.principal} is not authorized to perform: {context.claims.action}"
                f"{f' on resource: {key.metadata.arn}' if is_own else THIS} because the key demands that one of its "
                "signers signs the request with AWS Signature Version 4A",
            )


def require_signed_after_alias(context: OperationContext, lookup: Lookup, keys: Iterable[OpenedKey]) -> None:
    """Raise ThrottlingException if a change names a key with signers by an alias that is newer than the signature.

    Only the key that had the alias before remembers the request. Without this check, the same bytes would change each
    key that gets the alias within the next five minutes.
    """
    signed = context.claims.signed
    if signed is None or not isinstance(lookup, Keys):
        return
    for wanted, key in zip(lookup.wanted, keys, strict=True):
        reference = wanted.reference
        if not key.metadata.signers or not isinstance(reference, AliasNamed):
            continue
        if signed.signed_at <= existing_alias(key, reference.alias).updated:
            raise ServiceError(
                "ThrottlingException",
                f"The request was not signed after {reference.alias} began to point to this key. Sign it again. "
                "If this error persists, check the client's clock.",
            )


def require_signed_destination(context: OperationContext, source: OpenedKey, destination: OpenedKey, name: str) -> None:
    """Raise AccessDeniedException if an alias leads data of a key with signers to one that others can use.

    The signature covers the ``name`` of the destination. Whoever makes proofs can give an alias to a key of his own.
    """
    signers, theirs = source.metadata.signers, destination.metadata.signers
    if not signers or (theirs and set(theirs) <= set(signers)):
        return
    if isinstance(any_reference(name, context.account, context.region), AliasNamed):
        raise ServiceError(
            "AccessDeniedException",
            f"{name} is a key that others can use than the signers of the ciphertext's key. "
            "If the data is to go there, name that key by its id or ARN.",
        )


def signers_of_new_key(context: OperationContext, policy: AdmittedPolicy, *, bypass: bool | None) -> tuple[bytes, ...]:
    """Return the signers of a new key: those in its policy.

    Raises MalformedPolicyDocumentException if there are too many, or if none of them signed the request and ``bypass``
    is not set: a mistyped digest would make a key for nobody.
    """
    signers, signed = policy.signers, context.claims.signed
    if len(signers) > MOST_SIGNERS:
        raise malformed(f"The policy names more than {MOST_SIGNERS} values of keystead:SignedWith.")
    if signers and not bypass and (signed is None or signed.signer not in signers):
        raise malformed(
            "The new key policy will not allow you to update the key policy in the future: "
            "sign the request with one of the keys in keystead:SignedWith."
        )
    return signers


def require_same_signers(policy: AdmittedPolicy, signers: tuple[bytes, ...]) -> None:
    """Raise MalformedPolicyDocumentException unless a policy names exactly the signers that the key has."""
    if policy.signers != signers:
        named = ", ".join(signer.hex() for signer in signers) or "none"
        raise malformed(f"The values of keystead:SignedWith cannot change after the key was created: {named}.")
