"""Applies a change from the journal to the key records again."""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from keystead.core.array_patches import ArrayPatch, apply_patch
from keystead.core.journal import (
    CHANGE_CODEC,
    GrantsChangedEvent,
    KeyRemovedEvent,
    KeysChangedEvent,
    KeysRewrappedEvent,
    KeysUsedEvent,
)
from keystead.core.keys.record import GRANTS_ATTACHMENT, UNLIMITED_KEY_QUOTA, KeyChange
from keystead.persistence.database import Transaction
from keystead.persistence.history.journal_pending import read_grants
from keystead.persistence.keys.key_writer import (
    REGISTER_WRITABLE_DOMAIN_KEY_SQL,
    UPSERT_KEY_TOKEN_SQL,
    remove_key,
    write_change,
)
from keystead.persistence.keys.rewrapping import build_metadata_update_sql
from keystead.primitives.digest import sha256

_UNKNOWN_TIME_MS: Final = 0


async def replay_change(content: bytes, transaction: Transaction) -> None:
    """Apply an encoded change, without recording it in the journal.

    The change was already acknowledged to a client, so it is applied even if it exceeds a quota or is encrypted under a
    domain key that accepts no new records. A domain key rotation re-encrypts such records later.

    Raises FormatError if the change cannot be decoded, or its patch does not fit. Raises ConflictError or
    DuplicateError if the stored records are not the ones that the change replaces.
    """
    match CHANGE_CODEC.decode(content):
        case KeysChangedEvent(change) | KeysUsedEvent(change):
            await _register_domain_keys(change.keys, transaction)
            await write_change(change, UNLIMITED_KEY_QUOTA, [], transaction)
        case GrantsChangedEvent(change, patch):
            keys = tuple([await _add_patched_grants(key, patch, transaction) for key in change.keys])
            await _register_domain_keys(keys, transaction)
            await write_change(replace(change, keys=keys), UNLIMITED_KEY_QUOTA, [], transaction)
        case KeysRewrappedEvent(keys):
            await _register_domain_keys(keys, transaction)
            for key in keys:
                await _replay_rewrap(key, transaction)
        case KeyRemovedEvent(key_id, head_hash):
            await remove_key(key_id, head_hash, transaction)


async def _add_patched_grants(key: KeyChange, patch: ArrayPatch, transaction: Transaction) -> KeyChange:
    grants = apply_patch(await read_grants(key.key_id, transaction), patch)
    return replace(key, attachments=key.attachments | {GRANTS_ATTACHMENT: grants})


async def _register_domain_keys(keys: Sequence[KeyChange], transaction: Transaction) -> None:
    """Register the domain keys that a replayed change uses, in case the database lost them too."""
    domain_keys = {key.head_domain_key for key in keys} | {token.domain_key for key in keys for token in key.tokens}
    for domain_key in sorted(domain_keys):
        await transaction.execute(REGISTER_WRITABLE_DOMAIN_KEY_SQL, (domain_key, _UNKNOWN_TIME_MS))


async def _replay_rewrap(key: KeyChange, transaction: Transaction) -> None:
    """Replay the re-encryption of a key's records, unless the key has been modified since.

    Skipping a modified key is safe, because a domain key rotation will re-encrypt its current records.
    """
    values = (key.head, sha256(key.head), key.head_domain_key, key.key_id, key.account, key.region, key.replaces)
    if await transaction.execute(build_metadata_update_sql(1), values):
        for token in key.tokens:
            await transaction.execute(UPSERT_KEY_TOKEN_SQL, (key.key_id, token.version, token.domain_key, token.token))
