"""Suspension: Keystead.SuspendKey, HandOverKey, ConfirmHandover, ReinstateKey and DescribeSuspension.

``spec/suspension.md`` specifies them.
"""

from typing import Any

from msgspec import structs
from msgspec.structs import replace

from keystead.core.domain.state import DomainKeyEntry
from keystead.core.keys.description import to_api_timestamp
from keystead.core.keys.metadata import (
    MARKER_MATERIAL_SENT_TO_OWNER,
    MARKER_OWNER_HAS_ONLY_COPY,
    KeyMetadata,
    Suspension,
)
from keystead.core.keys.next_state import build_material_digest_fields
from keystead.core.keys.record import KeyTokenChange, KeyTransaction, VerifiedKeyRecord
from keystead.core.keys.shredding import compute_progress_of_suspending_key, require_suspendable
from keystead.core.keys.states import get_effective_state
from keystead.core.operations.context import OperationContext, OperationResult, build_key_change
from keystead.core.operations.lifecycle.shredding import describe_sealing_key_for_response
from keystead.core.operations.preconditions import build_validation_error
from keystead.core.protocols.aws_json import extension
from keystead.errors import FormatError, SealError, ServiceError
from keystead.primitives.digest import sha256
from keystead.primitives.secret import Secret


def suspend_key(
    context: OperationContext, request: extension.SuspendKeyRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Encrypt the key's material to the owner's public key, so that nobody can use it without the private key.

    Repeating the request with the same public key succeeds. An error would be dangerous: a client that missed the first
    response could conclude that the key is not suspended, and discard the private key.
    """
    (key,) = keys
    if key.metadata.suspended is not None and key.metadata.suspended.holder == sha256(request.public_key):
        return OperationResult(
            _build_suspend_response(context, key.metadata, key.metadata.suspended),
            KeyTransaction((build_key_change(context, key),)),
        )
    require_suspendable(key.metadata)
    try:
        locked = context.vault.suspend_key(key, request.public_key)
    except FormatError as error:
        raise build_validation_error(f"PublicKey is {error}") from None
    suspended = Suspension(context.now, locked.holder, locked.lock, context.vault.newest_domain_key)
    change = build_key_change(
        context,
        key,
        tokens=locked.tokens,
        suspended=suspended,
        **build_material_digest_fields(key.metadata, locked.tokens),
    )
    return OperationResult(
        _build_suspend_response(context, replace(key.metadata, suspended=suspended), suspended),
        KeyTransaction((change,)),
    )


def _build_suspend_response(
    context: OperationContext, metadata: KeyMetadata, suspended: Suspension
) -> extension.SuspendKeyResponse:
    return extension.SuspendKeyResponse(
        key_id=metadata.arn,
        suspension_status=compute_progress_of_suspending_key(metadata, context.domain).status,
        suspended_date=to_api_timestamp(suspended.since),
    )


def hand_over_key_to_owner(
    context: OperationContext, _request: extension.HandOverKeyRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Suspend a key by giving its encrypted material to its owner. Keystead retains the secrets that decrypt it.

    Until the owner confirms receipt with ConfirmHandover, a retry returns the same encrypted material.
    """
    (key,) = keys
    suspended = key.metadata.suspended
    if suspended is not None and suspended.lock == MARKER_MATERIAL_SENT_TO_OWNER:
        sealed_key = context.vault.key_handover_service.get_material_sent_to_owner(key)
        # The sealed key differs from the first one if a version's material was destroyed or discarded in the meantime.
        suspended = replace(suspended, holder=sha256(sealed_key))
        change = build_key_change(context, key, suspended=suspended)
    else:
        require_suspendable(key.metadata)
        sealed_key, tokens = structs.astuple(context.vault.key_handover_service.encrypt_material_for_owner(key))
        suspended = Suspension(
            context.now, sha256(sealed_key), MARKER_MATERIAL_SENT_TO_OWNER, context.vault.newest_domain_key
        )
        change = build_key_change(
            context, key, tokens=tokens, suspended=suspended, **build_material_digest_fields(key.metadata, tokens)
        )
    response = extension.HandOverKeyResponse(
        key_id=key.metadata.arn,
        sealed_key=sealed_key,
        suspension_status="SUSPEND_PENDING",
        suspended_date=to_api_timestamp(suspended.since),
    )
    return OperationResult(response, KeyTransaction((change,)))


def confirm_owner_has_key_material(
    context: OperationContext, request: extension.ConfirmHandoverRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Delete Keystead's copy of the encrypted key material that HandOverKey returned to the key's owner.

    The request must contain the SHA-256 of that material, as proof that the owner's copy is intact. The operation is
    idempotent.
    """
    (key,) = keys
    suspended = key.metadata.suspended
    if suspended is None or not suspended.is_material_handed_to_owner:
        raise ServiceError(
            "KMSInvalidStateException",
            f"There is nothing to confirm for {key.metadata.arn}. Call HandOverKey before ConfirmHandover.",
        )
    # Keeps the only good copy from being deleted while the owner holds a damaged or outdated sealed key.
    if request.sealed_key_digest != suspended.holder.hex():
        raise build_validation_error(
            "SealedKeyDigest is not the SHA-256 of the SealedKey that HandOverKey returned. "
            "Call HandOverKey again to get the current SealedKey"
        )
    change = None
    if suspended.lock == MARKER_MATERIAL_SENT_TO_OWNER:
        tokens = context.vault.key_handover_service.discard_material_sent_to_owner(key)
        suspended = replace(suspended, lock=MARKER_OWNER_HAS_ONLY_COPY, domain_key=context.vault.newest_domain_key)
        fields = build_material_digest_fields(key.metadata, tokens)
        change = KeyTransaction((build_key_change(context, key, tokens=tokens, suspended=suspended, **fields),))
    return OperationResult(
        _build_suspend_response(context, replace(key.metadata, suspended=suspended), suspended), change
    )


def reinstate_key(
    context: OperationContext, request: extension.ReinstateKeyRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Make a suspended key usable again, in its earlier state (enabled or disabled).

    The request must contain the owner's private key, the decrypted suspension key, or the encrypted material that
    HandOverKey returned.
    """
    (key,) = keys
    if key.metadata.suspended is None:
        raise ServiceError("KMSInvalidStateException", f"{key.metadata.arn} is not suspended.")
    if key.metadata.suspended.is_material_handed_to_owner:
        tokens = _restore_material_returned_by_owner(context, key, key.metadata.suspended, request)
    else:
        with _get_suspension_key(context, key.metadata.suspended, request) as lock_key:
            try:
                tokens = context.vault.reinstate_suspended_key(key, lock_key)
            except SealError:
                raise build_validation_error(
                    "LockKey is incorrect. It must be the Lock field of the DescribeSuspension response, decrypted "
                    "with your private key"
                ) from None
    change = build_key_change(
        context, key, tokens=tokens, suspended=None, **build_material_digest_fields(key.metadata, tokens)
    )
    return OperationResult(
        extension.ReinstateKeyResponse(key_id=key.metadata.arn, key_state=key.metadata.state), KeyTransaction((change,))
    )


def _restore_material_returned_by_owner(
    context: OperationContext, key: VerifiedKeyRecord, suspended: Suspension, request: extension.ReinstateKeyRequest
) -> tuple[KeyTokenChange, ...]:
    """Rebuild the stored material of every key version from the request's SealedKey.

    SealedKey is the encrypted key material that HandOverKey returned when it suspended the key.
    """
    if request.sealed_key is None or sha256(request.sealed_key) != suspended.holder:
        raise build_validation_error("SealedKey must be the sealed key that HandOverKey returned")
    return context.vault.key_handover_service.restore_key_material_from_owners_copy(key, request.sealed_key)


def _get_suspension_key(
    context: OperationContext, suspended: Suspension, request: extension.ReinstateKeyRequest
) -> Secret:
    """Return the suspension key, which encrypts the material of a suspended KMS key.

    The request contains either the suspension key itself (LockKey), or the owner's private key with which to decrypt
    the stored copy.
    """
    if request.lock_key is not None and request.private_key is None:
        return Secret.from_buffer(bytearray(request.lock_key))
    if request.private_key is None or request.lock_key is not None:
        raise build_validation_error("Specify either PrivateKey or LockKey (the decrypted Lock field), but not both")
    try:
        return context.vault.decrypt_suspension_key(suspended, request.private_key)
    except FormatError as error:
        # The message distinguishes an unsupported format from a wrong key.
        raise build_validation_error(f"PrivateKey is {error}") from None


def describe_suspension(
    context: OperationContext, _request: extension.DescribeSuspensionRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Report the progress of SuspendKey or HandOverKey, and return the data that ReinstateKey needs.

    A suspended key can be made usable again only with a secret that the customer holds. Old copies of the key
    material, for example in backups, may still be readable without that secret. While they are, the status is pending.
    """
    (key,) = keys
    progress, suspended = compute_progress_of_suspending_key(key.metadata, context.domain), key.metadata.suspended
    return OperationResult(
        extension.DescribeSuspensionResponse(
            key_id=key.metadata.arn,
            key_state=get_effective_state(key.metadata, context.now),
            suspension_status=progress.status,
            suspended_date=None if suspended is None else to_api_timestamp(suspended.since),
            **_build_reinstatement_fields(suspended),
            domain_version=context.domain.version,
            awaited_domain_keys=[entry.id.hex() for entry in progress.domain_keys if isinstance(entry, DomainKeyEntry)],
            holders=[describe_sealing_key_for_response(holder) for holder in progress.holders],
        )
    )


def _build_reinstatement_fields(suspended: Suspension | None) -> dict[str, Any]:
    """Return the response members that the owner needs to reinstate the key."""
    if suspended is None:
        return {}
    digest = suspended.holder.hex()
    if suspended.is_material_handed_to_owner:
        return {"sealed_key_digest": digest, "is_confirmed": suspended.lock == MARKER_OWNER_HAS_ONLY_COPY}
    return {"public_key_digest": digest, "lock": suspended.lock}
