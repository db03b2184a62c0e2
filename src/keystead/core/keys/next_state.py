"""Builds the updated key record, with newly encrypted metadata, for any operation that changes a key."""

from collections.abc import Mapping
from typing import Any, Final

from msgspec.structs import replace

from keystead.core.keys.metadata import (
    KeyMetadata,
    KeyVersion,
    convert_to_oldest_format,
    encode_metadata,
)
from keystead.core.keys.record import (
    KMIP_ATTRIBUTES_ATTACHMENT,
    KMIP_VALUE_ATTACHMENT,
    PUBLIC_KEY_ATTACHMENT,
    KeyChange,
    KeyTokenChange,
    VerifiedKeyRecord,
    compute_attachment_digest,
)
from keystead.core.keys.vault import Vault
from keystead.core.replication.shared import record_regions_to_notify
from keystead.identifiers import DomainKeyId
from keystead.primitives.digest import sha256

NO_ATTACHMENTS: Final[Mapping[str, bytes]] = {}
_ATTACHMENTS_HASHED_BY_CALLER: Final = (
    PUBLIC_KEY_ATTACHMENT,
    KMIP_VALUE_ATTACHMENT,
    KMIP_ATTRIBUTES_ATTACHMENT,
)
"""Attachments whose digest is not a top-level metadata field. The caller stores it, either as a key version's material
id or in ``KeyMetadata.kmip``.
"""


def may_have_pending_replication(metadata: KeyMetadata) -> bool:
    """Whether a multi-Region key may still have replication work to do.

    The work can be an update that other regions have not acknowledged, or a rotation or deletion that depends on other
    regions. A false positive is harmless. A false negative must not occur, because background replication scans only
    the keys for which this function returned True.
    """
    if metadata.multi_region is None:
        return False
    ends = metadata.state == "PendingReplicaDeletion" or (metadata.shredded > 0 and bool(metadata.replicas))
    return bool(metadata.multi_region.unacknowledged) or metadata.pending is not None or ends


def build_next_state(
    vault: Vault,
    key: VerifiedKeyRecord,
    *,
    tokens: tuple[KeyTokenChange, ...] = (),
    attachments: Mapping[str, bytes] = NO_ATTACHMENTS,
    removed: tuple[int, ...] = (),
    **fields: Any,  # noqa: ANN401, fields of KeyMetadata by name
) -> KeyChange:
    """Build the next state of a key's record, and return it as a change to write to the database.

    ``fields`` are the metadata fields to set. ``tokens`` is encrypted key material to store, and ``removed`` lists the
    versions whose material is deleted. ``attachments`` holds replacements for the key's policy, tags or similar data.
    Raises the same errors as ``write_metadata``.
    """
    metadata = record_regions_to_notify(
        key.metadata, replace(key.metadata, generation=key.metadata.generation + 1, **fields)
    )
    if metadata.tombstone and not key.metadata.shredded and _may_have_been_rewrapped(metadata, vault.newest_domain_key):
        # The repository (T6) can keep a rewrapped record and present its predecessor, which has the same generation.
        metadata = replace(metadata, left_under=vault.newest_domain_key)
    return write_metadata(
        vault,
        metadata,
        replaced=key,
        tokens=tokens,
        attachments=attachments,
        removed=removed,
    )


def _may_have_been_rewrapped(metadata: KeyMetadata, newest: DomainKeyId) -> bool:
    return any(version.has_material and version.domain_key != newest for version in metadata.all_versions)


def build_material_digest_fields(metadata: KeyMetadata, tokens: tuple[KeyTokenChange, ...]) -> dict[str, Any]:
    """Return the metadata fields to update after a key's material has been re-encrypted.

    The metadata stores the SHA-256 of each version's encrypted material. ``tokens`` is the newly encrypted material.
    """
    digests = {token.version: sha256(token.token) for token in tokens}

    def update_digest(version: KeyVersion) -> KeyVersion:
        return replace(version, token=digests.get(version.number, version.token))

    return {
        "versions": tuple(map(update_digest, metadata.versions)),
        "pending": metadata.pending and update_digest(metadata.pending),
    }


def write_metadata(
    vault: Vault,
    metadata: KeyMetadata,
    *,
    replaced: VerifiedKeyRecord | None = None,
    tokens: tuple[KeyTokenChange, ...] = (),
    attachments: Mapping[str, bytes] = NO_ATTACHMENTS,
    removed: tuple[int, ...] = (),
    revives: bool = False,
) -> KeyChange:
    """Encrypt a key's metadata, and return the change that writes it to the database.

    The change also stores ``tokens`` (encrypted key material) and ``attachments`` (such as the policy or tags).
    ``replaced`` is the key's current record, or None for a new key.
    """
    metadata = convert_to_oldest_format(metadata)
    digests: dict[str, Any] = {
        kind: compute_attachment_digest(content)
        for kind, content in attachments.items()
        if kind not in _ATTACHMENTS_HASHED_BY_CALLER
    }
    metadata = replace(metadata, **digests)
    sealed = vault.encrypt_metadata(encode_metadata(metadata))
    return KeyChange(
        metadata.key_id,
        metadata.account,
        metadata.region,
        b"" if replaced is None else sha256(replaced.sealed),
        sealed.head,
        sealed.domain_key,
        tokens,
        dict(attachments),
        removed,
        replaced is not None and metadata.is_newly_shredded(replaced.metadata),
        revives,
        may_have_pending_replication(metadata),
    )
