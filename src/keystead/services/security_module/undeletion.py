"""Brings back a deleted key that a quorum has named (``spec/undeletion.md``). The caller is not trusted (M52)."""

from contextlib import suppress
from typing import Final

from keystead.core.domain.change_request import APPROVED_REQUEST_CODEC, DeletedKey, UndeleteKeys
from keystead.core.domain.succession import verify_approved_change
from keystead.core.keys import undeletion
from keystead.core.keys.kmip import list_name_and_owner_index_entries
from keystead.core.keys.metadata import DAY_MS
from keystead.core.keys.record import KeyRecord, VerifiedKeyRecord
from keystead.core.keys.shredding import compute_shredding_progress
from keystead.core.keys.states import is_deleted_or_shredded
from keystead.core.operations.table import UNDELETE_KEY_ACTION
from keystead.core.protocols.module_session import messages
from keystead.errors import DeletionIsFinal, StateMismatch
from keystead.services.security_module.approved_changes import record_approved_change
from keystead.services.security_module.module import SecurityModule

_TICKET_BYTES: Final = 16


def inspect_deletion(module: SecurityModule, request: messages.InspectDeletion, now: int) -> messages.DeletionResponse:
    """Report whether and when a key was deleted; raises DeletionIsFinal, RecordError."""
    key = _open_current_record(module, request.record, now)
    metadata = key.metadata
    if not is_deleted_or_shredded(metadata, now):
        return messages.DeletionResponse(metadata.arn, metadata.deletion, is_deleted=False)
    tombstone = undeletion.require_reversible_deletion(key, module.membership.installed_domain.state, now)
    entries = list_name_and_owner_index_entries(undeletion.build_undeleted_metadata(metadata, tombstone, (), now))
    return messages.DeletionResponse(metadata.arn, tombstone.due, is_deleted=True, index_entries=entries)


def inspect_erasure(module: SecurityModule, request: messages.InspectErasure, now: int) -> messages.ErasureResponse:
    """Report what a marked key waits for; raises RecordError."""
    key = _open_current_record(module, request.record, now)
    if not key.metadata.shredded:
        return messages.ErasureResponse(is_marked=False)
    state = module.membership.installed_domain.state
    progress = compute_shredding_progress(key.metadata, key.get_domain_keys_by_version(), state)
    required = {entry.id for entries in progress.domain_keys_to_drop.values() for entry in entries}
    reversible_until = 0
    with suppress(DeletionIsFinal):
        tombstone = undeletion.require_reversible_deletion(key, state, now)
        reversible_until = tombstone.due + undeletion.UNDELETION_WINDOW_DAYS * DAY_MS
    return messages.ErasureResponse(
        is_marked=True,
        is_complete=progress.status == "SHRED_COMPLETE",
        awaited_domain_keys=tuple(entry.id for entry in state.domain_keys if entry.id in required),
        reversible_until=reversible_until,
    )


def undelete_key(module: SecurityModule, request: messages.UndeleteKey, now: int) -> messages.UndeletedKeyResponse:
    """Return the change that brings a key back, after recording it in the owner's audit trail.

    Raises StateMismatch unless the quorum has named this deletion, PromiseBroken during a drop, NotWrittenDown, and
    the errors of ``verify_approved_change`` and ``inspect_deletion``.
    """
    domain = module.membership.installed_domain
    # Stops the coordinator (T5) or a minority of operators (T7) from bringing a key back on their own.
    approved = verify_approved_change(domain.state, domain.hash, request.approved, now, UndeleteKeys)
    key = _open_current_record(module, request.record, now)
    metadata = key.metadata
    # Until its date, a deletion is the owner's to cancel.
    if not is_deleted_or_shredded(metadata, now):
        raise StateMismatch(f"{metadata.arn} is not deleted")
    tombstone = undeletion.require_reversible_deletion(key, domain.state, now)
    # Stops the use of an approval for another key, and its replay after the owner has deleted the key again.
    if DeletedKey(metadata.arn, tombstone.due) not in approved.keys:
        raise StateMismatch(f"the approved request does not list this deletion of {metadata.arn}: make a new request")

    # Stops a restored domain from repeating a signed drop and thus its branch ID, which would make the receipt from
    # before the restore vouch for a key that decrypts again.
    module.membership.withdraw_offer_for_drop()

    # A rotation may have left the tokens behind, and would destroy them with the old domain key.
    with module.domain_keys.allow_retired_keys():
        tokens = tuple([module.vault.rewrap_token(key, version) for version in sorted(key.tokens)])
    undeleted = undeletion.build_undeleted_metadata(metadata, tombstone, request.taken, now)
    change = undeletion.build_undeletion_change(module.vault, key, undeleted, tokens)

    block = record_approved_change(module, UNDELETE_KEY_ACTION, metadata.arn, request.approved, now)
    ticket = module.randomness.generate_bytes(_TICKET_BYTES).hex()
    module.executor.unconfirmed_changes.await_report(ticket, block)
    signers = [signature.operator.hex() for signature in APPROVED_REQUEST_CODEC.decode(request.approved).signatures]
    module.event_log.log("key undeleted", key=metadata.key_id, account=metadata.account, operators=" ".join(signers))
    return messages.UndeletedKeyResponse(change, ticket)


def _open_current_record(module: SecurityModule, record: KeyRecord, now: int) -> VerifiedKeyRecord:
    key = module.vault.open_record(record)
    # Stops the repository (T6) from presenting the tombstone from before the owner shredded the key (L3).
    module.executor.reject_outdated_key_record(key.metadata, now)
    return key
