"""Enforces *signers*: client public keys, one of which must sign each request that uses or changes a KMS key.

The module verifies the signature itself. Neither the authentication service nor a policy or grant can waive this, so
the key stays protected even if the authentication service is compromised (``spec/signed-requests.md``, section 4).
"""

from collections.abc import Iterable

from keystead.core.keys.metadata import MAX_SIGNERS_PER_KEY
from keystead.core.keys.record import VerifiedKeyRecord
from keystead.core.operations.context import OperationContext, ValidatedPolicy
from keystead.core.operations.lookup import Lookup, LookupOfRequiredKeys
from keystead.core.operations.references import AliasReference, parse_key_reference, require_alias
from keystead.core.policy.decision import ERROR_TEXT_ON_THIS_RESOURCE
from keystead.core.policy.malformed import build_malformed_policy_error
from keystead.errors import ServiceError


def require_signature(context: OperationContext, keys: Iterable[VerifiedKeyRecord]) -> None:
    """Raise AccessDeniedException if the request lacks a signature that one of these KMS keys requires.

    A KMS key can list client public keys (its *signers*). The request must then be signed with one of them.
    """
    signed = context.claims.signed
    for key in keys:
        signers = key.metadata.signers
        # Stops a compromised authentication service, which can impersonate any caller, from using the key.
        if signers and (signed is None or signed.signer not in signers):
            is_own = key.metadata.account == context.account
            raise ServiceError(
                "AccessDeniedException",
                f"User: {context.claims.principal} is not authorized to perform: {context.claims.action}"
                f"{f' on resource: {key.metadata.arn}' if is_own else ERROR_TEXT_ON_THIS_RESOURCE} "
                "because the key requires one "
                "of its "
                "signers to sign the request with AWS Signature Version 4A",
            )


def reject_signature_older_than_alias(
    context: OperationContext, lookup: Lookup, keys: Iterable[VerifiedKeyRecord]
) -> None:
    """Raise ThrottlingException if a request changes a key through an alias that is newer than the request's signature.

    This applies only to keys with signers. Replay protection is stored per key, so only the alias's previous key
    remembers the request. Without this check, an attacker could replay the same signed request on every key that gets
    the alias within the next five minutes.
    """
    signed = context.claims.signed
    if signed is None or not isinstance(lookup, LookupOfRequiredKeys):
        return
    for key_lookup, key in zip(lookup.lookups, keys, strict=True):
        reference = key_lookup.reference
        if not key.metadata.signers or not isinstance(reference, AliasReference):
            continue
        if signed.signed_at <= require_alias(key, reference.alias).updated:
            raise ServiceError(
                "ThrottlingException",
                f"{reference.alias} was created or updated after this request was signed. Sign the request again. "
                "If this error persists, check the client's clock.",
            )


def reject_alias_to_less_protected_key(
    context: OperationContext, source: VerifiedKeyRecord, destination: VerifiedKeyRecord, name: str
) -> None:
    """Raise AccessDeniedException if a re-encryption names, by alias, a key with weaker signature rules.

    This applies if the source key requires signed requests, and the destination key does not or accepts other signers.
    The client's signature covers only the alias (``name``), not its target. A compromised authentication service could
    point that alias to a key that it controls, and then decrypt the re-encrypted data.
    """
    signers, destination_signers = source.metadata.signers, destination.metadata.signers
    if not signers or (destination_signers and set(destination_signers) <= set(signers)):
        return
    if isinstance(parse_key_reference(name, context.account, context.region), AliasReference):
        raise ServiceError(
            "AccessDeniedException",
            f"The destination key {name} has a weaker signature requirement (keystead:SignedWith) than the source key. "
            "Specify the destination key by key ID or key ARN, not by alias.",
        )


def validate_request_signers_of_new_key(
    context: OperationContext, policy: ValidatedPolicy, *, bypass: bool | None
) -> tuple[bytes, ...]:
    """Validate and return the signers in the policy of a new key.

    Raises MalformedPolicyDocumentException if there are too many, or if none of them signed the request and ``bypass``
    is not set: a mistyped digest would otherwise create a key that nobody can use.
    """
    signers, signed = policy.signers, context.claims.signed
    if len(signers) > MAX_SIGNERS_PER_KEY:
        raise build_malformed_policy_error(
            f"The policy names more than {MAX_SIGNERS_PER_KEY} values of keystead:SignedWith."
        )
    if signers and not bypass and (signed is None or signed.signer not in signers):
        raise build_malformed_policy_error(
            "The new key policy will not allow you to update the key policy in the future: "
            "sign the request with an asymmetric access key whose public key is listed in keystead:SignedWith."
        )
    return signers


def reject_change_of_request_signers(policy: ValidatedPolicy, signers: tuple[bytes, ...]) -> None:
    """Raise MalformedPolicyDocumentException unless a policy names exactly the signers that the key has."""
    # The signers in the metadata never change, so a policy that named others would mislead its readers.
    if policy.signers != signers:
        signer_list = ", ".join(signer.hex() for signer in signers) or "none"
        raise build_malformed_policy_error(
            "The values of keystead:SignedWith cannot change after a key is created. This key's signers: "
            f"{signer_list}."
        )
