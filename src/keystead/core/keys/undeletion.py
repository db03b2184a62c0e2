"""Decides whether a deleted key can come back, and builds that change (``spec/undeletion.md``)."""

from collections.abc import Container
from typing import Final

from msgspec.structs import replace

from keystead.core.domain.state import DomainState
from keystead.core.keys import kmip, scheduled_deletion
from keystead.core.keys.metadata import DAY_MS, KeyMetadata, Tombstone, get_destruction_date, get_rule_dates
from keystead.core.keys.next_state import build_material_digest_fields, write_metadata
from keystead.core.keys.record import KeyTokenChange, KeyTransaction, VerifiedKeyRecord
from keystead.core.keys.vault import Vault
from keystead.errors import DeletionIsFinal
from keystead.identifiers import AliasName

UNDELETION_WINDOW_DAYS: Final = 30


def require_reversible_deletion(key: VerifiedKeyRecord, state: DomainState, now: int) -> Tombstone:
    """Return the tombstone of a key that is marked or overdue; raises DeletionIsFinal if it must not come back."""
    metadata = key.metadata
    tombstone = metadata.tombstone
    deleted = metadata.deletion if tombstone is None else tombstone.due
    if not metadata.shredded:
        # The coordinator may be holding the key. Its rule is final only once the key is marked.
        tombstone = Tombstone("deletion", get_destruction_date(metadata), metadata.rule)
    refusal = f"{metadata.arn} cannot be undeleted"
    if tombstone is None:
        raise DeletionIsFinal(f"{refusal}: it was shredded, or deleted before the upgrade to version 0.6 was finished")
    if tombstone.cause != "deletion":
        raise DeletionIsFinal(f"{refusal}: it was shredded")
    if deleted and now >= deleted + UNDELETION_WINDOW_DAYS * DAY_MS:
        raise DeletionIsFinal(f"{refusal}: it was deleted more than {UNDELETION_WINDOW_DAYS} days ago")
    age_limit, _ = get_rule_dates(replace(metadata, rule=tombstone.rule))
    # Stops an early deletion from being used to keep a key beyond its age limit.
    if metadata.shredded and 0 < age_limit <= now:
        raise DeletionIsFinal(f"{refusal}: its shredding rule has become due")
    _require_no_other_party(metadata, refusal)
    if _is_material_destroyed(key, state):
        raise DeletionIsFinal(f"{refusal}: its domain key was dropped, or it never had key material")
    return tombstone


def _require_no_other_party(metadata: KeyMetadata, refusal: str) -> None:
    """Refuse a key with signers, or one whose marking another region or a key store may have acted on."""
    if metadata.shredded and metadata.multi_region is not None:
        raise DeletionIsFinal(f"{refusal}: it is a multi-Region key")
    if metadata.signers:
        raise DeletionIsFinal(f"{refusal}: it has required signers")
    if metadata.shredded and metadata.external_backing_key is not None:
        raise DeletionIsFinal(f"{refusal}: it was in a custom key store")


def _is_material_destroyed(key: VerifiedKeyRecord, state: DomainState) -> bool:
    domain_keys = key.get_domain_keys_by_version()
    remaining = {version for version, domain_key in domain_keys.items() if state.find_domain_key(domain_key)}
    # A key whose imported material was removed has no key token that could fail to open, but may have a receipt.
    may_have_receipt = key.metadata.shredded > 0 and not remaining
    return may_have_receipt or not domain_keys or not remaining.issuperset(key.tokens)


def build_undeleted_metadata(
    metadata: KeyMetadata, tombstone: Tombstone, taken: Container[AliasName], now: int
) -> KeyMetadata:
    """Return a deleted key as a disabled one. ``taken`` has the KMIP index entries that belong to other keys."""
    return replace(
        metadata,
        generation=metadata.generation + 1,
        state="Disabled",
        shredded=0,
        tombstone=None,
        deletion=0,
        deletion_window=0,
        # The owner gets the usual notice before the rule shreds the key.
        rule=tombstone.rule and replace(tombstone.rule, since=now),
        kmip=metadata.kmip and kmip.drop_taken_names(metadata.kmip, taken),
        kmip_deleted_by=None,
    )


def build_undeletion_change(
    vault: Vault, key: VerifiedKeyRecord, undeleted: KeyMetadata, tokens: tuple[KeyTokenChange, ...]
) -> KeyTransaction:
    """Return the change that stores ``undeleted`` with its rewrapped tokens.

    An overdue key loses its aliases and grants here, so that the result does not depend on when the sweep runs.
    """
    change = write_metadata(
        vault,
        replace(undeleted, **build_material_digest_fields(undeleted, tokens)),
        replaced=key,
        tokens=tokens,
        attachments=scheduled_deletion.build_removal_of_aliases_and_grants(key.metadata),
        revives=key.metadata.shredded > 0,
    )
    removals = scheduled_deletion.build_alias_removals(key)
    alias_removals = [removal for removal in removals if not removal.name.startswith(kmip.KMIP_INDEX_PREFIX)]
    return KeyTransaction((change,), (*alias_removals, *kmip.build_index_changes(key.metadata, undeleted)))
