"""Scheduled deletion of keys and of expired key material (``spec/shredding.md``, section 5).

Deletion needs two modules. One makes the change when a date in the key's metadata has passed by its own clock, and
another must have signed a statement that the date has passed by its clock too. A single wrong or manipulated clock
cannot destroy anything.
"""

from typing import Annotated, Any, Final

import msgspec
from msgspec import Meta
from msgspec.structs import replace

from keystead.core.domain.state import DomainState
from keystead.core.encoding import Bytes16, Bytes32, DocumentCodec
from keystead.core.keys.attachments import decode_aliases
from keystead.core.keys.imported import find_expired_versions, remove_material
from keystead.core.keys.kmip import list_name_and_owner_index_entries
from keystead.core.keys.metadata import DAY_MS, KeyMetadata, Tombstone, get_destruction_date
from keystead.core.keys.next_state import build_next_state
from keystead.core.keys.record import (
    ALIASES_ATTACHMENT,
    GRANTS_ATTACHMENT,
    AliasChange,
    KeyTransaction,
    VerifiedKeyRecord,
)
from keystead.core.keys.schedule import build_schedule
from keystead.core.keys.vault import Vault
from keystead.core.tokens.envelope import join_length_prefixed
from keystead.errors import EndNotDue, NotAgreed
from keystead.identifiers import ModuleId
from keystead.primitives.digest import sha256
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.signatures import IdentityKey, verify


class ConfirmationThatDeletionIsDue(msgspec.Struct, frozen=True, array_like=True):
    """A module's signed confirmation that, by its clock, a key's deletion or expiry date has passed."""

    domain: Bytes32
    head: Bytes32
    """SHA-256 of the sealed metadata."""
    due: Annotated[int, Meta(ge=1, lt=2**53)]
    """The date when the key ends or its material expires."""
    member: Bytes16
    signature: bytes


DELETION_CONFIRMATION_CODEC: Final[DocumentCodec[ConfirmationThatDeletionIsDue]] = DocumentCodec(
    ConfirmationThatDeletionIsDue, "keystead end due", 1
)


def get_most_recent_past_due_date(metadata: KeyMetadata, now: int) -> int:
    """Return the most recent past date on which the key or its imported material was due for deletion.

    Raises EndNotDue if nothing is due for deletion yet.
    """
    end_dates = (
        ()
        if metadata.shredded
        else (build_schedule(metadata).compute_marking_date(), *(version.expires for version in metadata.all_versions))
    )
    past_dates = [due_date for due_date in end_dates if 0 < due_date <= now]
    if not past_dates:
        raise EndNotDue("by this module's clock, neither the key nor its material is due for deletion")
    return max(past_dates)


def find_start_of_waiting_period(metadata: KeyMetadata, due: int) -> int:
    """Return the earliest time from which the key has counted towards any of its end dates up to ``due``."""
    starts = [due]
    if 0 < metadata.deletion <= due:
        starts.append(metadata.deletion - metadata.deletion_window * DAY_MS if metadata.deletion_window else 0)
    rule = metadata.rule
    if rule is not None and get_destruction_date(replace(metadata, deletion=0)) <= due:
        starts.append(metadata.created if rule.age else max(metadata.used, rule.since))
    if find_expired_versions(metadata, due):  # the time of an import is not recorded
        starts.append(metadata.created)
    return min(starts)


def confirm_deletion_is_due(
    domain: bytes, key: VerifiedKeyRecord, now: int, member: ModuleId, identity: IdentityKey
) -> bytes:
    """Return this module's signed confirmation that a key, or its imported material, is due for deletion.

    Raises EndNotDue if nothing is due for deletion yet.
    """
    due_date = get_most_recent_past_due_date(key.metadata, now)
    digest = sha256(key.sealed)
    signature = identity.sign(DomainSeparationLabel.END_DUE, _encode_signed_content(domain, digest, due_date, member))
    return DELETION_CONFIRMATION_CODEC.encode(
        ConfirmationThatDeletionIsDue(domain, digest, due_date, member, signature)
    )


def verify_deletion_is_due(
    state: DomainState, key: VerifiedKeyRecord, statement: bytes, member: ModuleId, now: int
) -> int:
    """Verify a second module's signed confirmation that a key, or its imported material, is due for deletion.

    Returns a deletion or expiry date that has passed by the clocks of both modules. If there are several such dates,
    it returns the most recent. If this module is the only active member of the domain, no confirmation is needed.

    Raises:
        EndNotDue: nothing is due for deletion yet.
        NotAgreed: the confirmation is missing, is for a different key record, or is not from another active module.
        FormatError, SignatureError: the confirmation is malformed, or its signature is invalid.
    """
    due_here = get_most_recent_past_due_date(key.metadata, now)
    others = state.active_member_ids - {member}
    if not others:
        return due_here
    if not statement:
        raise NotAgreed("a second security module must confirm that the scheduled deletion is due")
    due_statement = DELETION_CONFIRMATION_CODEC.decode(statement)
    expected = (state.domain, sha256(key.sealed))
    # Stops a module from agreeing with itself, and stops the replay of a statement after the key has changed, for
    # example after its deletion was cancelled.
    if due_statement.member not in others or (due_statement.domain, due_statement.head) != expected:
        raise NotAgreed(
            "cannot delete the key or its material: the second security module's confirmation refers to "
            "a different key record, or was not signed by another active module"
        )
    author = state.members_by_id[ModuleId(due_statement.member)]
    verify(
        author.identity,
        DomainSeparationLabel.END_DUE,
        _encode_signed_content(*expected, due_statement.due, author.id),
        due_statement.signature,
    )
    return get_most_recent_past_due_date(key.metadata, min(due_here, due_statement.due))


def build_deletion_or_expiry_change(vault: Vault, key: VerifiedKeyRecord, due_date: int, now: int) -> KeyTransaction:
    """Return a change that deletes the key or just its expired material, whichever is due as of ``due_date``.

    Two security modules must have confirmed that ``due_date`` has passed, so that one wrong clock cannot destroy a key.
    """
    if 0 < build_schedule(key.metadata).compute_marking_date() <= due_date:
        return _build_deletion_change(vault, key, now)
    removed = find_expired_versions(key.metadata, due_date)
    return KeyTransaction(
        (
            build_next_state(
                vault, key, removed=removed, **remove_material(key.metadata, removed, vault.newest_domain_key)
            ),
        )
    )


def _build_deletion_change(vault: Vault, key: VerifiedKeyRecord, now: int) -> KeyTransaction:
    change = build_next_state(
        vault,
        key,
        attachments=build_removal_of_aliases_and_grants(key.metadata),
        **build_metadata_update_for_shredding(build_tombstone(key.metadata), now),
    )
    return KeyTransaction((change,), build_alias_removals(key))


def build_tombstone(metadata: KeyMetadata) -> Tombstone:
    """Return the tombstone for a key that may be marked. The earlier of rule and deletion is the cause."""
    schedule = build_schedule(metadata)
    if replace(schedule, deletion=0).compute_marking_date() == schedule.compute_marking_date():
        return Tombstone("rule")
    return Tombstone("deletion", metadata.deletion, metadata.rule)


def build_metadata_update_for_shredding(tombstone: Tombstone, marked_at: int) -> dict[str, Any]:
    """Return the metadata changes that mark a key for shredding, with ``marked_at`` as the timestamp."""
    return {
        "shredded": marked_at,
        "tombstone": tombstone,
        "state": "Disabled",
        "deletion": 0,
        "deletion_window": 0,
        "rule": None,
    }


def build_removal_of_aliases_and_grants(metadata: KeyMetadata) -> dict[str, bytes]:
    """Return empty alias and grant lists for a key that is being deleted or shredded."""
    return {kind: b"" for kind in (ALIASES_ATTACHMENT, GRANTS_ATTACHMENT) if metadata.get_attachment_digest(kind)}


def build_alias_removals(key: VerifiedKeyRecord) -> tuple[AliasChange, ...]:
    """Return the changes that remove the key's aliases and KMIP names from the database index.

    Raises RecordError if the key has aliases but they were not sent with its record.
    """
    metadata = key.metadata
    aliases = [alias.name for alias in decode_aliases(key.get_attachment(ALIASES_ATTACHMENT))]
    return tuple(
        AliasChange(metadata.account, metadata.region, name, None, metadata.key_id)
        for name in (*aliases, *list_name_and_owner_index_entries(metadata))
    )


def _encode_signed_content(domain: bytes, head: bytes, due_date: int, member: bytes) -> bytes:
    return join_length_prefixed(domain, head, due_date.to_bytes(8, "big"), member)
