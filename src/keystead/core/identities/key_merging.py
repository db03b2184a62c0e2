"""Merges the encryption keys in two diverged copies of the identity store (``spec/identity-store.md``, section 6)."""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from keystead.core.identities.store import SealingKey, SealingKeys
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import derive_key_material

_MERGED_KEY_BYTES: Final = 32


def derive_merged_key(first: bytes, second: bytes) -> bytearray:
    """Derive a key from two others. All hosts get the same result, and it cannot be computed from only one key."""
    merged = bytearray(_MERGED_KEY_BYTES)
    derive_key_material(b"".join(sorted((first, second))), DomainSeparationLabel.MERGED_KEY, b"", merged)
    return merged


def merge_record_encryption_keys(first: SealingKeys, second: SealingKeys) -> SealingKeys:
    """Merge two lists of encryption keys that come from diverged copies of the identity store.

    This function is for the keys that encrypt stored records: the settings of S3 buckets, and the list of custom key
    stores. No key is dropped, because a record may be encrypted under any of them.
    """
    keys = _merge_key_lists(first, second)
    if not first or not second or _is_key_list_up_to_date(first, second) or _is_key_list_up_to_date(second, first):
        return keys
    newest = _derive_newest_key(first[0], second[0])
    return (newest, *[replace(key, retired_at=key.retired_at or newest.created_at or 1) for key in keys])


def merge_session_keys(first: SealingKeys, second: SealingKeys) -> SealingKeys:
    """Merge two lists of session token keys that come from diverged copies of the identity store.

    A key that was dropped from either list stays dropped, because dropping a key is how an operator revokes all
    sessions.
    """
    shared = _collect_generations_and_secrets(first) & _collect_generations_and_secrets(second)
    keys = _merge_key_lists(first, second)
    if _is_key_list_up_to_date(first, second) or _is_key_list_up_to_date(second, first):
        last_shared = min(first[0].generation, second[0].generation)
        return tuple([key for key in keys if key.generation > last_shared or (key.generation, key.secret) in shared])
    return (_derive_newest_key(first[0], second[0]), *[key for key in keys if (key.generation, key.secret) in shared])


def _is_key_list_up_to_date(keys: SealingKeys, other: SealingKeys) -> bool:
    """Whether the list ``keys`` is at least as recent as the list ``other``, that is, contains its newest key."""
    return (other[0].generation, other[0].secret) in _collect_generations_and_secrets(keys)


def _collect_generations_and_secrets(keys: Iterable[SealingKey]) -> set[tuple[int, bytes]]:
    return {(key.generation, key.secret) for key in keys}


def _merge_key_lists(first: SealingKeys, second: SealingKeys) -> SealingKeys:
    """Return the union of two lists of encryption keys, newest first.

    A key that is retired in either list stays retired.
    """
    united: dict[tuple[int, bytes], SealingKey] = {}
    for key in (*first, *second):
        known = united.get((key.generation, key.secret), key)
        closed = min(filter(None, (key.retired_at, known.retired_at)), default=0)
        united[key.generation, key.secret] = replace(
            key, retired_at=closed, created_at=max(key.created_at, known.created_at)
        )
    return tuple([united[key_id] for key_id in sorted(united, reverse=True)])


def _derive_newest_key(first: SealingKey, second: SealingKey) -> SealingKey:
    secret = bytes(derive_merged_key(first.secret, second.secret))
    return SealingKey(
        max(first.generation, second.generation) + 1, secret, created_at=max(first.created_at, second.created_at)
    )
