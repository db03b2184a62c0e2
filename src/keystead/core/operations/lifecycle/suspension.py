"""Suspension: Keystead.SuspendKey, HandOverKey, ConfirmHandover, ReinstateKey and DescribeSuspension.

``spec/suspension.md`` specifies them.
"""

from typing import Any

from msgspec import structs
from msgspec.structs import replace

from keystead.core.domain.state import DomainKeyEntry
from keystead.core.keys.description import seconds
from keystead.core.keys.metadata import CONFIRMED, HANDED_OVER, KeyMetadata, Suspension
from keystead.core.keys.next_state import token_fields
from keystead.core.keys.record import Change, OpenedKey, TokenChange
from keystead.core.keys.shredding import require_suspendable, suspension_progress
from keystead.core.keys.states import effective_state
from keystead.core.operations.context import OperationContext, OperationResult, key_change
from keystead.core.operations.lifecycle.shredding import holder_entry
from keystead.core.operations.preconditions import invalid
from keystead.core.protocols.aws_json import extension
from keystead.errors import FormatError, SealError, ServiceError
from keystead.primitives.digest import sha256
from keystead.primitives.secret import Secret


def suspend_key(
    context: OperationContext, request: extension.SuspendKeyRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Encrypt the key's material to the owner's public key, so that nobody can use it without the private key.

    The operation is idempotent for the same public key. Otherwise a client that lost the first response could take the
    retry for a failure, and discard the private key.
    """
    (key,) = keys
    if key.metadata.suspended is not None and key.metadata.suspended.holder == sha256(request.public_key):
        return OperationResult(
            _answer(context, key.metadata, key.metadata.suspended), Change((key_change(context, key),))
        )
    require_suspendable(key.metadata)
    try:
        away = context.vault.suspend(key, request.public_key)
    except FormatError as error:
        raise invalid(f"PublicKey is {error}") from None
    suspended = Suspension(context.now, away.holder, away.lock, context.vault.newest)
    change = key_change(
        context, key, tokens=away.tokens, suspended=suspended, **token_fields(key.metadata, away.tokens)
    )
    return OperationResult(_answer(context, replace(key.metadata, suspended=suspended), suspended), Change((change,)))


def _answer(context: OperationContext, metadata: KeyMetadata, suspended: Suspension) -> extension.SuspendKeyResponse:
    return extension.SuspendKeyResponse(
        key_id=metadata.arn,
        suspension_status=suspension_progress(metadata, context.domain).status,
        suspended_date=seconds(suspended.since),
    )


def hand_over_key(
    context: OperationContext, _request: extension.HandOverKeyRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Suspend the key, and return its material to the owner, encrypted under keys that the service keeps.

    Until the handover is confirmed, a retry returns the same sealed key.
    """
    (key,) = keys
    suspended = key.metadata.suspended
    if suspended is not None and suspended.lock == HANDED_OVER:
        sealed_key = context.vault.handover.repeat(key)
        # The sealed key differs from the first one if a version's material was ended or discarded in the meantime.
        suspended = replace(suspended, holder=sha256(sealed_key))
        change = key_change(context, key, suspended=suspended)
    else:
        require_suspendable(key.metadata)
        sealed_key, tokens = structs.astuple(context.vault.handover.begin(key))
        suspended = Suspension(context.now, sha256(sealed_key), HANDED_OVER, context.vault.newest)
        change = key_change(context, key, tokens=tokens, suspended=suspended, **token_fields(key.metadata, tokens))
    answer = extension.HandOverKeyResponse(
        key_id=key.metadata.arn,
        sealed_key=sealed_key,
        suspension_status="SUSPEND_PENDING",
        suspended_date=seconds(suspended.since),
    )
    return OperationResult(answer, Change((change,)))


def confirm_handover(
    context: OperationContext, request: extension.ConfirmHandoverRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Delete the service's copy of the sealed key once the owner has confirmed it by its digest. Idempotent."""
    (key,) = keys
    suspended = key.metadata.suspended
    if suspended is None or not suspended.is_handed_over:
        raise ServiceError("KMSInvalidStateException", f"{key.metadata.arn} has not been handed over.")
    # Keeps the only good copy from being deleted while the owner holds a damaged or outdated sealed key.
    if request.sealed_key_digest != suspended.holder.hex():
        raise invalid("SealedKeyDigest is not the SHA-256 of the sealed key. Call HandOverKey to get that key again")
    change = None
    if suspended.lock == HANDED_OVER:
        tokens = context.vault.handover.forget(key)
        suspended = replace(suspended, lock=CONFIRMED, domain_key=context.vault.newest)
        fields = token_fields(key.metadata, tokens)
        change = Change((key_change(context, key, tokens=tokens, suspended=suspended, **fields),))
    return OperationResult(_answer(context, replace(key.metadata, suspended=suspended), suspended), change)


def reinstate_key(
    context: OperationContext, request: extension.ReinstateKeyRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Restore the material with the owner's secret. The key returns to its earlier state, enabled or disabled."""
    (key,) = keys
    if key.metadata.suspended is None:
        raise ServiceError("KMSInvalidStateException", f"{key.metadata.arn} is not suspended.")
    if key.metadata.suspended.is_handed_over:
        tokens = _taken_back(context, key, key.metadata.suspended, request)
    else:
        with _lock_key(context, key.metadata.suspended, request) as lock_key:
            try:
                tokens = context.vault.reinstate(key, lock_key)
            except SealError:
                raise invalid("LockKey does not match the key's lock") from None
    change = key_change(context, key, tokens=tokens, suspended=None, **token_fields(key.metadata, tokens))
    return OperationResult(
        extension.ReinstateKeyResponse(key_id=key.metadata.arn, key_state=key.metadata.state), Change((change,))
    )


def _taken_back(
    context: OperationContext, key: OpenedKey, suspended: Suspension, request: extension.ReinstateKeyRequest
) -> tuple[TokenChange, ...]:
    """Return usable key tokens from the sealed key in the request."""
    if request.sealed_key is None or sha256(request.sealed_key) != suspended.holder:
        raise invalid("SealedKey must be the sealed key that HandOverKey returned")
    return context.vault.handover.take_back(key, request.sealed_key)


def _lock_key(context: OperationContext, suspended: Suspension, request: extension.ReinstateKeyRequest) -> Secret:
    """Return the lock key, from the request or decrypted here with the owner's private key."""
    if request.lock_key is not None and request.private_key is None:
        return Secret.from_buffer(bytearray(request.lock_key))
    if request.private_key is None or request.lock_key is not None:
        raise invalid("Specify exactly one of LockKey and PrivateKey")
    try:
        return context.vault.unlock(suspended, request.private_key)
    except FormatError as error:
        # The message distinguishes an unsupported format from a wrong key.
        raise invalid(f"PrivateKey is {error}") from None


def describe_suspension(
    context: OperationContext, _request: extension.DescribeSuspensionRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Return the data that the owner needs to reinstate the key, and whether old copies are still usable."""
    (key,) = keys
    found, suspended = suspension_progress(key.metadata, context.domain), key.metadata.suspended
    return OperationResult(
        extension.DescribeSuspensionResponse(
            key_id=key.metadata.arn,
            key_state=effective_state(key.metadata, context.now),
            suspension_status=found.status,
            suspended_date=None if suspended is None else seconds(suspended.since),
            **_owners_part(suspended),
            domain_version=context.domain.version,
            awaited_domain_keys=[entry.id.hex() for entry in found.domain_keys if isinstance(entry, DomainKeyEntry)],
            holders=[holder_entry(holder) for holder in found.holders],
        )
    )


def _owners_part(suspended: Suspension | None) -> dict[str, Any]:
    """Return the response members that the owner needs to reinstate the key."""
    if suspended is None:
        return {}
    digest = suspended.holder.hex()
    if suspended.is_handed_over:
        return {"sealed_key_digest": digest, "is_confirmed": suspended.lock == CONFIRMED}
    return {"public_key_digest": digest, "lock": suspended.lock}
