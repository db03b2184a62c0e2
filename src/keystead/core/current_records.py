"""Decides from the change journal which stored records of a key are current (``spec/journal.md``, section 6).

A key has several current records, because a use or a rewrap replaces the record without changing the key's state.
"""

from typing import Final, TypeAlias

import msgspec

from keystead.core import journal
from keystead.core.recorded_uses import replaces_only_metadata
from keystead.errors import FormatError
from keystead.identifiers import KeyId
from keystead.primitives.digest import sha256

FINGERPRINT_BYTES: Final = 8
"""Enough, because only modules can make a valid record, so nobody can search for a collision."""
MAX_CURRENT_RECORDS: Final = 1024
"""Six weeks of a key that is used every hour."""
Fingerprint: TypeAlias = bytes
NO_RECORD: Final[Fingerprint] = bytes(FINGERPRINT_BYTES)
"""Stands for a key that is not in the database."""


class Replacement(msgspec.Struct, frozen=True, gc=False):
    """One record of a key takes the place of another."""

    key_id: KeyId
    old: Fingerprint
    new: Fingerprint
    keeps_state: bool


def to_fingerprint(head_hash: bytes) -> Fingerprint:
    """Return the fingerprint for the SHA-256 of a metadata record, which is empty if there is no record."""
    return head_hash[:FINGERPRINT_BYTES].ljust(FINGERPRINT_BYTES, b"\0")


def list_replacements(content: bytes) -> list[Replacement]:
    """Return the replacements in an encoded change; none if it is malformed."""
    try:
        recorded = journal.CHANGE_CODEC.decode(content)
    except FormatError:
        return []
    if isinstance(recorded, journal.KeyRemovedEvent):
        return [Replacement(recorded.key_id, to_fingerprint(recorded.head_hash), NO_RECORD, keeps_state=False)]
    is_rewrap = isinstance(recorded, journal.KeysRewrappedEvent)
    is_use = isinstance(recorded, journal.KeysUsedEvent)
    keys = recorded.keys if isinstance(recorded, journal.KeysRewrappedEvent) else recorded.change.keys
    return [
        Replacement(
            key.key_id,
            to_fingerprint(key.replaces),
            to_fingerprint(sha256(key.head)),
            keeps_state=is_rewrap or (is_use and replaces_only_metadata(key)),
        )
        for key in keys
    ]


def apply_replacement(current: tuple[Fingerprint, ...], replacement: Replacement) -> tuple[Fingerprint, ...]:
    """Return a key's current records after a replacement. ``current`` is empty for an unknown key."""
    # A quorum discards a key because its record is damaged, so that record is never a current one.
    if replacement.new == NO_RECORD:
        return (NO_RECORD,)
    current = current or (replacement.old,)
    # Otherwise using, changing or rewrapping a rolled-back key would make its old state the current one.
    if replacement.old not in current:
        return current
    if not replacement.keeps_state:
        return (replacement.new,)
    if replacement.new in current:
        return current
    # The first record stays, because it is the one that a backup after the last real change has.
    first, *later = (*current, replacement.new)
    return (first, *later[1 - MAX_CURRENT_RECORDS :])
