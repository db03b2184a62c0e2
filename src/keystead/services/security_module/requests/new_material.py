"""Withholds new key material from use until a front end confirms that the database has stored it durably.

A database server can show a change that its synchronous standby never received, and a failover then discards that
change. If the change was a key rotation, everything that had been encrypted under the new material would be lost. See
``spec/module-session.md``, section 5.
"""

from collections import OrderedDict
from typing import Final

from keystead.core.keys.metadata import KeyMetadata
from keystead.core.keys.record import VerifiedKeyRecord
from keystead.core.protocols.aws_json.extension import DECRYPT_BATCH_OPERATION
from keystead.identifiers import KeyId

UNCOMMITTED_CHANGE_WINDOW_MS: Final = 15 * 60_000
"""How long after a change a front end may still read it from a database server that never commits it.

A primary that is cut off from its standbys shows such changes until it is demoted, and then as a standby.
"""
MAX_CACHED_COMMIT_CONFIRMATIONS: Final = 16_384
"""Beyond this number of keys, the oldest confirmation is evicted. A front end then has to repeat it."""
_DECRYPT_AND_VERIFY_OPERATIONS: Final = frozenset(
    {"Decapsulate", "Decrypt", DECRYPT_BATCH_OPERATION, "Verify", "VerifyMac"}
)
"""Their results stay valid if the key material is lost, so they may use material that is not confirmed yet."""


class KeyMaterialCommitTracker:
    """Tracks which recently created key material is known to be stored durably. Owned by the event loop."""

    def __init__(self) -> None:
        """Start with nothing confirmed."""
        self._confirmed: OrderedDict[KeyId, bytes] = OrderedDict()
        """The ID of each key's confirmed material.

        A version number would not do: after a failover, the same number can belong to different material.
        """

    def mark_material_committed(self, metadata: KeyMetadata, now: int) -> None:
        """Record that a key's newest material is stored durably."""
        if _has_new_material(metadata, now):
            self._confirmed[metadata.key_id] = metadata.versions[-1].material_id
            self._confirmed.move_to_end(metadata.key_id)
            if len(self._confirmed) > MAX_CACHED_COMMIT_CONFIRMATIONS:
                self._confirmed.popitem(last=False)

    def must_wait_for_commit(self, operation: str, key: VerifiedKeyRecord, now: int) -> bool:
        """Whether an operation must wait for a front end to confirm that the key's new material is committed.

        That is the case if the result would depend on material that a database failover could still discard.
        """
        metadata = key.metadata
        if not _has_new_material(metadata, now) or operation in _DECRYPT_AND_VERIFY_OPERATIONS:
            return False
        newest = metadata.versions[-1]
        uses_material = newest.number in key.tokens or operation == "GetPublicKey"
        return uses_material and self._confirmed.get(metadata.key_id) != newest.material_id


def _has_new_material(metadata: KeyMetadata, now: int) -> bool:
    return bool(metadata.versions) and now - metadata.versions[-1].created < UNCOMMITTED_CHANGE_WINDOW_MS
