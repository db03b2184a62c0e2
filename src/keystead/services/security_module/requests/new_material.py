"""Withholds new key material from use until a front end confirms that the database has stored it durably.

A database server can show a change that its synchronous standby never received, and a failover then discards that
change. If the change was a key rotation, everything that had been encrypted under the new material would be lost. See
``spec/module-session.md``, section 5.
"""

from typing import Final

from keystead.core.keys.metadata import KeyMetadata
from keystead.core.keys.record import VerifiedKeyRecord
from keystead.core.protocols.aws_json.extension import DECRYPT_BATCH_OPERATION
from keystead.primitives.digest import sha256

UNCOMMITTED_CHANGE_WINDOW_MS: Final = 15 * 60_000
"""How long after a change a front end may still read it from a database server that never commits it.

A primary that is cut off from its standbys shows such changes until it is demoted, and then as a standby.
"""
CONFIRMATION_BUCKETS: Final = 16_384
MAX_CONFIRMATIONS_PER_BUCKET: Final = 32
"""A full bucket evicts its oldest confirmation, which a front end then has to repeat.

Together the buckets hold half a million confirmations in 10 MiB, so that a bulk import does not evict its own.
"""
_FINGERPRINT_BYTES: Final = 16
_DECRYPT_AND_VERIFY_OPERATIONS: Final = frozenset(
    {"Decapsulate", "Decrypt", DECRYPT_BATCH_OPERATION, "Verify", "VerifyMac"}
)
"""Their results stay valid if the key material is lost, so they may use material that is not confirmed yet."""


class KeyMaterialCommitTracker:
    """Tracks which recently created key material is known to be stored durably. Owned by the event loop."""

    def __init__(self) -> None:
        """Start with nothing confirmed."""
        self._buckets: dict[int, bytes] = {}
        """Each bucket holds the concatenated fingerprints of confirmed material, newest first."""

    def mark_material_committed(self, metadata: KeyMetadata, now: int) -> None:
        """Record that a key's newest material is stored durably."""
        if _has_new_material(metadata, now):
            index, fingerprint = _compute_bucket_and_fingerprint(metadata)
            bucket = self._buckets.get(index, b"")
            if fingerprint not in bucket:
                self._buckets[index] = (fingerprint + bucket)[: MAX_CONFIRMATIONS_PER_BUCKET * _FINGERPRINT_BYTES]

    def must_wait_for_commit(self, operation: str, key: VerifiedKeyRecord, now: int) -> bool:
        """Whether an operation must wait for a front end to confirm that the key's new material is committed.

        That is the case if the result would depend on material that a database failover could still discard.
        """
        metadata = key.metadata
        if not _has_new_material(metadata, now) or operation in _DECRYPT_AND_VERIFY_OPERATIONS:
            return False
        if metadata.versions[-1].number not in key.tokens and operation != "GetPublicKey":
            return False
        index, fingerprint = _compute_bucket_and_fingerprint(metadata)
        return fingerprint not in self._buckets.get(index, b"")


def _compute_bucket_and_fingerprint(metadata: KeyMetadata) -> tuple[int, bytes]:
    """Hash the key's ID and the ID of its newest material.

    A version number would not do: after a failover, the same number can belong to different material.
    """
    digest = sha256(metadata.key_id.encode(), b"/", metadata.versions[-1].material_id)
    return int.from_bytes(digest[-4:], "big") % CONFIRMATION_BUCKETS, digest[:_FINGERPRINT_BYTES]


def _has_new_material(metadata: KeyMetadata, now: int) -> bool:
    return bool(metadata.versions) and now - metadata.versions[-1].created < UNCOMMITTED_CHANGE_WINDOW_MS
