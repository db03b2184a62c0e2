"""Scheduled work on customers' keys: deletion, expiry, rotation, replication, and receipts of shredding.

The coordinator triggers this work, but is not trusted. The module acts only on the dates and settings in the sealed
metadata record, and by its own clock. To delete a key or its material, it also needs a signed statement from another
member that this is due.

The coordinator also supplies the records. ``reject_outdated_key_record`` stops it from passing an outdated record that
this module can recognize, such as one from before a deletion was cancelled (L3).
"""

from collections.abc import Iterable
from typing import Final

from keystead.core.key_stores.store import get_kms_key_state_for_key_store
from keystead.core.keys import erasure_summary, scheduled_deletion
from keystead.core.keys.destruction import Destruction, find_destruction
from keystead.core.keys.receipt import (
    RECEIPT_REQUEST_NAMESPACE,
    ShreddingReceiptBody,
    build_receipt_body,
    encode_receipt_body,
    sign_receipt_body,
)
from keystead.core.keys.record import KeyRecord, KeyTransaction, apply_key_change
from keystead.core.keys.schedule import KeySchedule, build_schedule
from keystead.core.keys.versions import rotate_due_key as next_version
from keystead.core.protocols import key_store_requests
from keystead.core.protocols.module_session import messages
from keystead.core.replication import applying as replication
from keystead.errors import EndNotDue, RecordError, RotationNotDue
from keystead.identifiers import OperatorId
from keystead.primitives.digest import sha256
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.openssh import verify_sshsig
from keystead.services.security_module.module import SecurityModule

_NO_ATTESTATION: Final = b""


def find_pending_replication(module: SecurityModule, heads: tuple[bytes, ...]) -> tuple[bool, ...]:
    """Return, for each sealed metadata record, whether its key has replication messages to send.

    The result is False for a record that does not decrypt.
    """
    return tuple([_has_pending_replication(module, head) for head in heads])


def continue_replicating_key(
    module: SecurityModule, request: messages.WriteReplication, now: int
) -> messages.ReplicationMessagesResponse:
    """Return the next step in replicating a multi-Region key.

    If the key's record in this region must be updated first, the response contains that update. Otherwise it contains
    the messages for the other regions. Errors from ``ModuleReplicationMessenger.write_message`` propagate.
    """
    key = module.vault.open_record(request.record)
    module.executor.reject_outdated_key_record(key.metadata, now)
    change = replication.build_postponed_change_to_primary_key(module.vault, key, now)
    if change is None:
        change = replication.give_up_notifying_primary_of_deletion(
            module.vault, key, module.replication_messages.is_region_untrusted
        )
        if change is not None:
            module.event_log.log("related key given up", key=key.metadata.key_id)
    if change is not None:
        return messages.ReplicationMessagesResponse(change)
    related = key.metadata.multi_region
    if related is not None and replication.is_rotation_overdue(key.metadata, now):
        regions = ", ".join(related.unacknowledged)
        module.event_log.log_throttled("rotation not replicated", key=key.metadata.key_id, regions=regions)
    unacknowledged = (
        () if related is None else filter(module.replication_messages.is_known_region, related.unacknowledged)
    )
    return messages.ReplicationMessagesResponse(
        None, {region: module.replication_messages.write_message(key, region) for region in unacknowledged}
    )


def apply_replication(module: SecurityModule, request: messages.ApplyReplication) -> messages.ApplyReplicationResponse:
    """Apply another region's replication message to a multi-Region key.

    Returns the update to the key's record, if any, and a reply if the sender expects one. Raises RecordError if the
    record is invalid or outdated, or if the message belongs to a customer's request. Errors from
    ``ModuleReplicationMessenger.read_message`` and ``write_message`` propagate.
    """
    key, now = module.vault.open_record(request.record), module.clock.now()
    module.executor.reject_outdated_key_record(key.metadata, now)
    with module.replication_messages.read_message(
        request.replication_message, key.metadata.region
    ) as replication_message:
        contents = replication_message.contents
        # A message that belongs to a customer's request may be applied only with that authenticated request, and under
        # this region's policies. Stops the coordinator from applying it on its own (M23).
        if contents.request:
            raise RecordError(
                "the replication message is part of a customer's request, and cannot be applied without that request"
            )
        change = replication.apply_replication_message(module.vault, key, contents, replication_message.material, now)
    if change is not None:
        key = module.vault.open_record(apply_key_change(request.record, change.keys[0]))
        module.event_log.log("related key changed", key=key.metadata.key_id, sender=contents.sender.region)
    contends = replication.do_both_keys_claim_to_be_primary(key.metadata, contents)
    if contends:
        module.event_log.log(
            "two primary keys", level="warning", key=key.metadata.key_id, sender=contents.sender.region
        )
    should_reply = contents.asks and not contends and replication.can_acknowledge_update(key.metadata)
    return messages.ApplyReplicationResponse(
        change, module.replication_messages.write_message(key, contents.sender.region) if should_reply else b""
    )


def _has_pending_replication(module: SecurityModule, head: bytes) -> bool:
    try:
        return replication.has_pending_replication(module.vault.open_record(KeyRecord(head, {}, {})).metadata)
    except RecordError:
        return False


def sign_shredding_receipt(module: SecurityModule, request: messages.SignReceipt) -> messages.ShreddingReceiptResponse:
    """Return a signed receipt that states how far a key's permanent destruction (shredding) has progressed.

    Raises:
        UnknownOperator, NotPermitted, SignatureError: the caller may not request receipts.
        RecordError: the key's record cannot be decrypted or is outdated.
        NotShredded: the key is not marked for shredding, or an old copy of this module's state file might still be
            decryptable. The key could be recovered from such a copy.
    """
    identity = module.identity
    body = _build_requested_receipt(module, request, RECEIPT_REQUEST_NAMESPACE, sha256(request.head))
    encoded = encode_receipt_body(body, module.membership.installed_domain.state)
    signature = sign_receipt_body(encoded, identity.id, identity.signing).signature
    return messages.ShreddingReceiptResponse(encoded, signature)


def sign_erasure_summary(
    module: SecurityModule, request: messages.SignErasureSummary, _now: int
) -> messages.ShreddingReceiptResponse:
    """Return the signed verdict of the receipt that this module would sign now; raises as that function does."""
    content = erasure_summary.build_request_content(request.head, request.claims_digest)
    body = _build_requested_receipt(module, request, erasure_summary.REQUEST_NAMESPACE, content)
    summary = erasure_summary.summarize_receipt(body, module.membership.installed_domain.state, request.claims_digest)
    encoded = erasure_summary.SUMMARY_CODEC.encode(summary)
    signature = module.identity.signing.sign(DomainSeparationLabel.ERASURE_SUMMARY, encoded)
    return messages.ShreddingReceiptResponse(encoded, signature)


def _build_requested_receipt(
    module: SecurityModule, request: messages.SignReceipt | messages.SignErasureSummary, namespace: str, signed: bytes
) -> ShreddingReceiptBody:
    current = module.membership.installed_domain
    # Control messages are not authenticated, so this stops anyone who can merely connect from getting receipts.
    operator = current.state.require_approver_or_submitter(OperatorId(request.operator), "the caller")
    verify_sshsig(operator.public_key, namespace, signed, request.signature)
    # A receipt must not claim destruction while another module still holds a root secret that decrypts an old copy of
    # this module's file.
    module.check_old_root_secrets_are_erased()
    key = module.vault.open_record(KeyRecord(request.head, request.tokens, {}))
    # The record must be the newest one: a deleted replica key may have been created again since.
    module.executor.reject_outdated_key_record(key.metadata, module.clock.now())
    return build_receipt_body(key, current.state, current.hash)


def report_key_states_to_key_store(
    module: SecurityModule, keys: Iterable[tuple[key_store_requests.BackingKeyMapping, bytes]], now: int
) -> bytes:
    """Return a signed message that reports the status of these keys to the key store service.

    A key is omitted if its metadata record does not decrypt or belongs to another key.
    """
    fates = [(binding, _get_key_status(module, binding, head)) for binding, head in keys]
    statuses = tuple([key_store_requests.KmsKeyStatus(binding, found) for binding, found in fates if found is not None])
    identity = module.identity
    return key_store_requests.sign_request(
        key_store_requests.build_reconcile_request(identity.id, now, statuses), identity.signing.sign_ed25519
    )


def _get_key_status(
    module: SecurityModule, binding: key_store_requests.BackingKeyMapping, sealed: bytes
) -> key_store_requests.BoundKeyState | None:
    if not sealed:
        return "missing"
    try:
        return get_kms_key_state_for_key_store(binding, module.vault.open_record(KeyRecord(sealed, {}, {})).metadata)
    except RecordError:
        return None


def compare_records(module: SecurityModule, heads: tuple[bytes, bytes]) -> Destruction:
    """Return how the second metadata record of a key endangers the material of the first.

    The rollback guard does not see the second record. It would reject the first after an operator chose to keep it.
    """
    try:
        before, after = (module.vault.open_record(KeyRecord(head, {}, {})).metadata for head in heads)
    except RecordError:
        return Destruction.UNKNOWN
    return find_destruction(before, after)


def rotate_due_keys(module: SecurityModule, heads: tuple[bytes, ...], now: int) -> tuple[KeyTransaction | None, ...]:
    """Rotate the keys that are due for rotation, and return one database transaction per key.

    The entry is None for a key that is not due, or whose record cannot be decrypted.
    """
    return tuple(_rotate_if_due(module, head, now) for head in heads)


def _rotate_if_due(module: SecurityModule, head: bytes, now: int) -> KeyTransaction | None:
    vault = module.vault
    try:
        key = vault.open_record(KeyRecord(head, {}, {}))
        change = next_version(vault, key, now)
        # Check for a rollback only if the key is due. The rollback guard tracks a limited number of keys, and a sweep
        # over all keys would evict those in use.
        module.executor.reject_outdated_key_record(key.metadata, now)
    except RotationNotDue, RecordError:
        return None
    module.event_log.log(
        "key rotated", key=key.metadata.key_id, account=key.metadata.account, due=key.metadata.rotation_due
    )
    return change


def read_schedule(module: SecurityModule, head: bytes) -> KeySchedule | None:
    """Return when a key falls due; None if it is marked, or if its record does not decrypt."""
    try:
        metadata = module.vault.open_record(KeyRecord(head, {}, {})).metadata
    except RecordError:
        return None
    return None if metadata.shredded else build_schedule(metadata)


def attest_that_key_may_be_destroyed(module: SecurityModule, head: bytes, now: int) -> bytes:
    """Return a signed statement that the key is due for deletion or shredding, or that its material has expired.

    The result is empty if nothing is due, or if the record does not decrypt or is outdated.
    """
    identity = module.identity
    domain = module.membership.installed_domain.state.domain
    try:
        key = module.vault.open_record(KeyRecord(head, {}, {}))
        statement = scheduled_deletion.confirm_deletion_is_due(domain, key, now, identity.id, identity.signing)
        module.executor.reject_outdated_key_record(key.metadata, now)
    except EndNotDue, RecordError:
        return _NO_ATTESTATION
    return statement


def apply_scheduled_deletion(module: SecurityModule, request: messages.EndDue, now: int) -> KeyTransaction:
    """Return the transaction that deletes or shreds a key on its scheduled date, or removes its expired material.

    Raises:
        EndNotDue: the date has not been reached.
        NotAgreed: no second module has confirmed that the date has been reached.
        RecordError: the key's record is outdated, is incomplete or cannot be decrypted.
        FormatError, SignatureError: the second module's confirmation is invalid.
        NoDomain: the module has not joined a domain.
    """
    key = module.vault.open_record(KeyRecord(request.head, {}, request.attachments))
    state = module.membership.installed_domain.state
    # A second member must agree, so that one module with a wrong clock cannot destroy a key early (L21).
    due_date = scheduled_deletion.verify_deletion_is_due(state, key, request.statement, module.identity.id, now)
    module.executor.reject_outdated_key_record(key.metadata, now)
    change = scheduled_deletion.build_deletion_or_expiry_change(module.vault, key, due_date, now)
    event = "material removed" if change.keys[0].removed else "key ended"
    module.event_log.log(event, key=key.metadata.key_id, account=key.metadata.account, due=due_date)
    return change
