"""Notices, which show a reverted host the later settings of its backups (``spec/continuous-backup.md``, section 6)."""

from dataclasses import dataclass, field
from typing import Final

import msgspec

from keystead.core.backup.catalog import DEFAULT_KEPT_BACKUPS, DEFAULT_KEPT_DAYS
from keystead.core.journal import Checkpoint
from keystead.errors import FormatError
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import NONCE_BYTES, OVERHEAD_BYTES, derive_key_material, seal, unseal

MAX_NOTICE_BYTES: Final = 64 * 1024
_NOTICE_KEY_BYTES: Final = 32


class BackupChoices(msgspec.Struct, frozen=True):
    """Everything that operators have chosen about a host's backups."""

    target: str
    recipients: tuple[str, ...] = ()
    """The fingerprints of the recovery keys; empty if the host takes no full backups by itself."""
    root_secrets: bool | None = None
    keep: int = DEFAULT_KEPT_BACKUPS
    keep_days: int = DEFAULT_KEPT_DAYS


class Notice(msgspec.Struct, frozen=True):
    """One change of those choices."""

    revision: int
    choices: BackupChoices
    end: Checkpoint | None = None
    """If the host has left this stream or target: a journal entry that no earlier snapshot has."""


@dataclass(frozen=True)
class Place:
    """A directory in a target to which a host writes, or once wrote."""

    target: str
    """Its name in the host's records, which is usually its path or URL."""
    stream_id: str
    notice_key: bytes = field(repr=False)


class SealedNotice(msgspec.Struct, frozen=True):
    """A notice, and where it belongs."""

    place: Place
    revision: int
    content: bytes


class OwnNotices(msgspec.Struct, frozen=True):
    """The record of the notices that a host wrote. A revert also reverts this record."""

    revision: int = 0
    choices: BackupChoices | None = None
    sealed: tuple[SealedNotice, ...] = ()
    """The last notice for each place."""

    @property
    def places(self) -> list[Place]:
        """All places that the host has used."""
        return [notice.place for notice in self.sealed]

    def is_behind(self, notice: Notice) -> bool:
        """Whether the notice shows a change that this host has forgotten."""
        return notice.revision > self.revision and (notice.end is not None or notice.choices != self.choices)


def derive_notice_key(stream_key: bytes) -> bytes:
    """Return the key of a stream's notices. It opens no segment, so a host can keep it after leaving the stream."""
    notice_key = bytearray(_NOTICE_KEY_BYTES)
    derive_key_material(stream_key, DomainSeparationLabel.BACKUP_NOTICE_KEY, b"", notice_key)
    return bytes(notice_key)


def seal_notice(notice_key: bytes, notice: Notice, nonce: bytes) -> bytes:
    """Encrypt a notice. ``nonce`` must be 16 fresh random bytes."""
    return nonce + seal(notice_key, DomainSeparationLabel.BACKUP_NOTICE, nonce, msgspec.json.encode(notice), b"")


def open_notice(notice_key: bytes, stored: bytes) -> Notice:
    """Decrypt a notice; raises FormatError, SealError."""
    if len(stored) < NONCE_BYTES + OVERHEAD_BYTES:
        raise FormatError("the data is too short for a notice")
    # Without the seal, anyone who can write to the target could stop the backups and all changes of keys.
    content = unseal(notice_key, DomainSeparationLabel.BACKUP_NOTICE, stored[:NONCE_BYTES], stored[NONCE_BYTES:], b"")
    try:
        return msgspec.json.decode(content, type=Notice)
    except msgspec.DecodeError:
        raise FormatError("a newer version of Keystead wrote the notice") from None
