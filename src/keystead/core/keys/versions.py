"""Key rotation: creates the next version from fresh or pending material (``spec/key-record.md``)."""

from typing import Any, Literal

from msgspec.structs import replace

from keystead.core.clock_gaps import is_far_ahead
from keystead.core.keys.metadata import DAY_MS, PENDING_KEY_VERSION_NUMBER, KeyMetadata, KeyVersion
from keystead.core.keys.next_state import build_next_state
from keystead.core.keys.record import KeyTokenChange, KeyTransaction, VerifiedKeyRecord
from keystead.core.keys.states import get_effective_state, is_deleted_or_shredded
from keystead.core.keys.vault import EncryptedKeyMaterialToStore, Vault
from keystead.errors import RecordError, RotationNotDue
from keystead.primitives.digest import sha256


def schedule_rotation(period: int, now: int) -> dict[str, Any]:
    """Return the metadata changes that enable automatic rotation every ``period`` days from now."""
    return {"rotation_period": period, "rotation_due": now + period * DAY_MS}


def require_rotation_due(metadata: KeyMetadata, now: int) -> None:
    """Raise RotationNotDue unless an automatic rotation is due and the key is enabled.

    Among related multi-Region keys, only the primary rotates, and only while it has no pending material.
    """
    # A clock that was ahead may postpone the next rotation by one period, but no further.
    is_postponed = is_far_ahead(metadata.rotation_due - 2 * metadata.rotation_period * DAY_MS, now)
    if (
        not (0 < metadata.rotation_due <= now or is_postponed)
        or get_effective_state(metadata, now) != "Enabled"
        or is_deleted_or_shredded(metadata, now)
    ):
        raise RotationNotDue("by this module's clock, the key is not due for rotation")
    if metadata.is_replica or metadata.pending is not None:
        raise RotationNotDue("cannot rotate a key that is a replica or is already being rotated")


def rotate_due_key(vault: Vault, key: VerifiedKeyRecord, now: int) -> KeyTransaction:
    """Return the change that rotates a key and schedules the next rotation; raises RotationNotDue.

    Both happen in one change, so one due date can never rotate a key twice.
    """
    metadata = key.metadata
    require_rotation_due(metadata, now)
    token, fields = generate_next_version(vault, metadata, "AUTOMATIC", now)
    return KeyTransaction(
        (
            build_next_state(
                vault, key, tokens=(token,), rotation_due=_compute_next_rotation_date(metadata, now), **fields
            ),
        )
    )


def _compute_next_rotation_date(metadata: KeyMetadata, now: int) -> int:
    """Return when the key is to be rotated next: one rotation period after the rotation that is now due.

    If that date has passed too, as it may for a key that was disabled, the result is one rotation period from now.
    """
    period = metadata.rotation_period * DAY_MS
    unchanged = metadata.rotation_due + period
    return unchanged if now < unchanged <= now + period else now + period


def build_key_version(
    new: EncryptedKeyMaterialToStore, now: int, kind: Literal["CREATED", "AUTOMATIC", "ON_DEMAND"], name: str = ""
) -> KeyVersion:
    """Build the key version for a new key token. ``name`` is the caller's name for the material, if any."""
    return KeyVersion(
        number=new.change.version,
        material_id=new.material_id,
        token=sha256(new.change.token),
        created=now,
        kind=kind,
        domain_key=new.change.domain_key,
        description=name,
    )


def generate_next_version(
    vault: Vault, metadata: KeyMetadata, kind: Literal["AUTOMATIC", "ON_DEMAND"], now: int, name: str = ""
) -> tuple[KeyTokenChange, dict[str, Any]]:
    """Generate key material for a rotation, and return it in encrypted form along with the metadata changes.

    For a key without replicas, the new material becomes current immediately. For a key with replicas, it is stored as
    pending, so that every region can decrypt with it before any region encrypts with it.
    """
    number = PENDING_KEY_VERSION_NUMBER if metadata.replicas else metadata.newest_version.number + 1
    new = vault.generate_encrypted_key_material(metadata, number)
    version = build_key_version(new, now, kind, name)
    fields: dict[str, Any] = {"pending": version} if metadata.replicas else {"versions": (*metadata.versions, version)}
    return new.change, fields


def promote_pending_version(vault: Vault, key: VerifiedKeyRecord, now: int) -> tuple[KeyTokenChange, dict[str, Any]]:
    """Make a key's pending material its newest version; return the re-encrypted material and the metadata changes.

    Raises RecordError if the key has no pending version, or if the record lacks that version's encrypted material.
    """
    metadata = key.metadata
    if metadata.pending is None:
        raise RecordError("the key has no pending material")
    token = vault.promote_pending_material(key, len(metadata.versions) + 1)
    version = replace(metadata.pending, number=token.version, token=sha256(token.token), created=now)
    return token, {"versions": (*metadata.versions, version), "pending": None}
