"""A KMS key's stored record, the changes to it that security modules return, and the verified record.

Only a security module encrypts or decrypts these records. To every other process they are opaque bytes with an index.
"""

from collections.abc import Mapping
from typing import Final, TypeAlias

import msgspec

from keystead.core.keys.metadata import KeyMetadata, KeyVersion, decode_metadata
from keystead.core.tokens.envelope import read_domain_key_id
from keystead.errors import FormatError, MaterialLost, RecordError
from keystead.identifiers import AccountId, AliasName, DomainKeyId, KeyId, Region
from keystead.primitives.digest import sha256

POLICY_ATTACHMENT: Final = "policy"
TAGS_ATTACHMENT: Final = "tags"
ALIASES_ATTACHMENT: Final = "aliases"
GRANTS_ATTACHMENT: Final = "grants"
ROLLED_BACK_ATTACHMENT: Final = "rolled_back"
"""An empty row that blocks a key whose changes the database has lost. The key's metadata does not cover it."""
PUBLIC_KEY_ATTACHMENT: Final = "public_key"
KMIP_VALUE_ATTACHMENT: Final = "kmip_value"
KMIP_ATTRIBUTES_ATTACHMENT: Final = "kmip_attributes"
UNLIMITED_KEY_QUOTA: Final = 2**63 - 1
"""The key quota of an account that has no limit."""
KeyOwner: TypeAlias = tuple[AccountId, Region]
"""The account and region of a key, as the repository indexes them."""
ATTACHMENT_KINDS: Final = (
    POLICY_ATTACHMENT,
    TAGS_ATTACHMENT,
    ALIASES_ATTACHMENT,
    GRANTS_ATTACHMENT,
    PUBLIC_KEY_ATTACHMENT,
    KMIP_VALUE_ATTACHMENT,
    KMIP_ATTRIBUTES_ATTACHMENT,
)
"""The kinds of data that are stored next to a key's metadata (its *attachments*).

Each attachment is authenticated by its SHA-256 in the key's metadata. Only a KMIP value is encrypted.
"""
EMPTY_ATTACHMENT: Final = b""


class KeyRecord(msgspec.Struct, frozen=True, array_like=True):
    """One key as it is stored in the database and sent to a security module."""

    head: bytes
    """The sealed metadata."""
    tokens: dict[int, bytes]
    """The encrypted key material (key tokens) by version; in a request to a module, only those that the operation
    needs.
    """
    attachments: dict[str, bytes]
    """The policy, grants, tags and other attachments, by kind; in a request to a module, only what the operation needs.
    """

    @property
    def memory_bytes(self) -> int:
        """An upper estimate."""
        return len(self.head) + _estimate_parts_bytes(self.tokens, self.attachments)


def _estimate_parts_bytes(tokens: Mapping[int, bytes], attachments: Mapping[str, bytes]) -> int:
    parts = (*tokens.values(), *attachments.values())
    return 500 + 130 * len(parts) + sum(map(len, parts))


class KeyChange(msgspec.Struct, frozen=True, array_like=True):
    """The next state of one key, as built by a security module."""

    key_id: KeyId
    account: AccountId
    region: Region
    replaces: bytes
    """SHA-256 of the sealed metadata that this change replaces; empty for a new key."""
    head: bytes
    head_domain_key: DomainKeyId
    tokens: tuple[KeyTokenChange, ...] = ()
    """Key tokens to add, or to replace by rewrapped ones."""
    attachments: dict[str, bytes] = {}
    """Attachments to replace."""
    removed: tuple[int, ...] = ()
    """Versions whose key tokens to delete."""
    ends: bool = False
    """Whether this deletes or shreds the key, so that it no longer counts against the account's quota."""
    revives: bool = False
    """Whether this replaces a deleted or shredded key with a live one, which counts against the quota again."""
    replication_pending: bool = False
    """Whether the key may need replication or a follow-up step. Rewrapping leaves the stored flag unchanged."""


class KeyTokenChange(msgspec.Struct, frozen=True, array_like=True):
    """The new or re-encrypted material of one key version (a key token), to be written to the database."""

    version: int
    domain_key: DomainKeyId
    token: bytes


class AliasChange(msgspec.Struct, frozen=True, array_like=True):
    """A change of the database's alias index, which is only a lookup aid: the key records are authoritative."""

    account: AccountId
    region: Region
    name: AliasName
    target: KeyId | None
    """None to remove the alias."""
    replaces: KeyId | None
    """The key that the alias must point to now; None if it must not exist."""


class KeyTransaction(msgspec.Struct, frozen=True, array_like=True):
    """All changes of one request, applied in one transaction."""

    keys: tuple[KeyChange, ...]
    aliases: tuple[AliasChange, ...] = ()


def apply_key_change(record: KeyRecord, change: KeyChange) -> KeyRecord:
    """Return the record with the change applied."""
    tokens = record.tokens | {token.version: token.token for token in change.tokens}
    for version in change.removed:
        tokens.pop(version, None)
    return KeyRecord(change.head, tokens, record.attachments | change.attachments)


class VerifiedKeyRecord(msgspec.Struct, frozen=True, gc=False):
    """A key whose metadata was decrypted, and whose tokens and attachments were verified against it."""

    metadata: KeyMetadata
    sealed: bytes
    """The sealed metadata as stored; a change refers to it by its digest."""
    tokens: Mapping[int, bytes]
    """The supplied key tokens, by version."""
    attachments: Mapping[str, bytes]
    """The supplied attachments, by kind."""
    state_digest: bytes = b""
    """A digest of the metadata that no use or rewrap changes; empty if it was not computed."""

    def __hash__(self) -> int:
        return hash(self.sealed)

    @property
    def memory_bytes(self) -> int:
        """An upper estimate. Decoded metadata takes several times the space of its encoding."""
        return 480 + 6 * len(self.sealed) + _estimate_parts_bytes(self.tokens, self.attachments)

    def get_token(self, version: int) -> bytes:
        """Return the key token of a version.

        Raises RecordError if it was not supplied, MaterialLost if the material was removed.
        """
        try:
            return self.tokens[version]
        except KeyError as error:
            expected = self.metadata.get_version(version)
            if expected is not None and not expected.has_material:
                raise MaterialLost(
                    f"{self.metadata.arn} no longer has the key material that this request needs."
                ) from None
            raise RecordError("the record lacks the key token of a version") from error

    def get_domain_keys_by_version(self) -> dict[int, DomainKeyId]:
        """Return, for each key version, the ID of the domain key that encrypts its material.

        For removed material, this is the newest domain key that may have encrypted it. Raises RecordError if a
        version's encrypted material (key token) was not supplied.
        """
        return {version.number: self._get_domain_key_for_version(version) for version in self.metadata.all_versions}

    def _get_domain_key_for_version(self, version: KeyVersion) -> DomainKeyId:
        if version.removed_from is not None:
            return DomainKeyId(version.removed_from)
        return read_domain_key_id(self.get_token(version.number))

    def get_attachment(self, kind: str) -> bytes:
        """Return the key's encoded policy, tags, grants or other attachment; empty if the key has none.

        Raises RecordError if the key has one but it was not sent with the record.
        """
        if self.metadata.get_attachment_digest(kind) == EMPTY_ATTACHMENT:
            return EMPTY_ATTACHMENT
        try:
            return self.attachments[kind]
        except KeyError as error:
            raise RecordError("the record lacks an attachment") from error


def compute_attachment_digest(content: bytes) -> bytes:
    """Return the SHA-256 of a key's policy, tags, grants or other attachment; empty for empty content."""
    return sha256(content) if content else EMPTY_ATTACHMENT


def verify_key_record(encoded_metadata: bytes, record: KeyRecord) -> VerifiedKeyRecord:
    """Verify a record against its decrypted metadata, and return the verified record.

    This does not check that the record is for the requested key; ``core.operations.references`` does.

    Raises:
        RecordError: the metadata is malformed, or a token or attachment does not match its digest.
    """
    try:
        metadata = decode_metadata(encoded_metadata)
    except FormatError as error:
        raise RecordError("the key metadata is malformed") from error
    # Stops anyone who controls the database or a front end from supplying another key's token, or a token whose
    # material was removed.
    for number, token in record.tokens.items():
        version = metadata.get_version(number)
        if version is None or not version.has_material or sha256(token) != version.token:
            raise RecordError("a key token does not match its digest in the metadata")
    # Stops the database or a front end from substituting a forged or outdated policy, grant, tag or alias.
    for kind, content in record.attachments.items():
        if compute_attachment_digest(content) != metadata.get_attachment_digest(kind):
            raise RecordError("an attachment does not match its digest in the metadata")
    return VerifiedKeyRecord(metadata, record.head, record.tokens, record.attachments)
