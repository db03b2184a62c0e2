"""The bucket record: a bucket's owner, policy, default KMS key and access settings.

The authentication service encrypts and authenticates (seals) the record with a key that only it has, and the storage
service stores the result in the object store. Therefore neither the object store nor the storage service can change a
bucket's owner, policy or key. They can only hide a change by presenting an older record.
"""

from contextlib import suppress
from typing import Final, NamedTuple

import msgspec

from keystead.core.encoding import StrictCodec, build_default_omitting_encoder
from keystead.core.identities.store import SealingKeys
from keystead.core.policy.evaluation import STORAGE_KEY_ALIAS
from keystead.core.ports import Randomness
from keystead.errors import FormatError, SealError
from keystead.identifiers import AccountId, Region, alias_arn
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import NONCE_BYTES, seal, unseal

DEFAULT_KEY_ALIAS: Final = STORAGE_KEY_ALIAS
"""Alias of the key that the storage service creates when an account first needs one."""
_SINGLE_KEY_RECORD_FORMAT: Final = b"\x01"
"""Format byte of a record that is encrypted under generation 1 of the bucket key, the only one that version 0.2 has."""
_MULTI_KEY_RECORD_FORMAT: Final = b"\x02"
"""Format byte of a record that has one encrypted copy for each of several generations of the bucket key."""
_MAX_BYTES_UNDER_OLD_KEYS: Final = 32_768
"""Size limit for the copies of a record under former keys. It is needed because the whole record is sent to the
authentication service with every request for the bucket.
"""
_LEGACY_RECORD_FIELD_COUNT: Final = 6
"""Number of fields that every record has. Later fields are omitted if they have their defaults."""


class EncryptionRule(msgspec.Struct, frozen=True, array_like=True):
    """The rule of PutBucketEncryption as the client wrote it.

    It is stored only for GetBucketEncryption to return. Encryption itself uses ``Bucket.default_key``.
    """

    algorithm: str
    key: str = ""
    is_bucket_key_enabled: bool = False
    blocked_types: tuple[str, ...] = ()


class PublicAccessBlock(msgspec.Struct, frozen=True, array_like=True):
    """The settings of PutPublicAccessBlock. The first two have no effect, because ACLs can never be granted."""

    block_public_acls: bool = False
    ignore_public_acls: bool = False
    block_public_policy: bool = False
    restrict_public_buckets: bool = False


class Bucket(msgspec.Struct, frozen=True, array_like=True, kw_only=True):
    """The contents of a bucket record."""

    name: str
    account: AccountId
    """The account that owns the bucket."""
    region: Region
    created: int
    """Milliseconds since the Unix epoch."""
    policy: str = ""
    """JSON, with unique IDs in place of principal ARNs; empty if the bucket has no policy."""
    default_key: str = ""
    """ARN of a key or alias in the owner's account; empty for ``DEFAULT_KEY_ALIAS``."""
    encryption: EncryptionRule | None = None
    public_access_block: PublicAccessBlock | None = None
    has_ownership_controls: bool = True
    """Whether GetBucketOwnershipControls reports BucketOwnerEnforced. Buckets always behave as if it were set."""

    @property
    def key(self) -> str:
        """The ARN of the bucket's default KMS key or alias, used when a request specifies no key."""
        return self.default_key or alias_arn(self.region, self.account, DEFAULT_KEY_ALIAS)


_codec: Final[StrictCodec[Bucket]] = StrictCodec(
    Bucket, "the record of a bucket", build_default_omitting_encoder(Bucket, _LEGACY_RECORD_FIELD_COUNT)
)


class _SealedBucketRecord(NamedTuple):
    """A bucket record sealed under one generation of the sealing key."""

    generation: int
    sealed: bytes
    """The nonce, followed by the ciphertext."""


_copies_codec: Final[StrictCodec[tuple[_SealedBucketRecord, ...]]] = StrictCodec(
    tuple[_SealedBucketRecord, ...], "the forms of a bucket's record"
)


def encrypt_bucket_record(bucket: Bucket, keys: SealingKeys, randomness: Randomness, previous: bytes = b"") -> bytes:
    """Encrypt and authenticate a bucket record under the newest key.

    ``previous`` is the stored record that this one replaces. Its ciphertexts under older keys are carried over, so that
    a deployment restored from a backup that lacks the newest key can still read the record.
    """
    generation, nonce = keys[0].generation, randomness.generate_bytes(NONCE_BYTES)
    sealed = seal(
        keys[0].secret,
        DomainSeparationLabel.BUCKET,
        nonce,
        _codec.encode(bucket),
        _build_associated_data(generation, bucket.name),
    )
    newest = _SealedBucketRecord(generation, nonce + sealed)
    if generation == 1:
        return _SINGLE_KEY_RECORD_FORMAT + newest.sealed
    older, remaining_bytes = [], _MAX_BYTES_UNDER_OLD_KEYS
    for copy in _parse_encrypted_bucket_records(previous) if previous else ():
        remaining_bytes -= len(copy.sealed)
        if copy.generation < generation and remaining_bytes >= 0:
            older.append(copy)
    return _MULTI_KEY_RECORD_FORMAT + _copies_codec.encode((newest, *older))


def decrypt_bucket_record(sealed: bytes, name: str, keys: SealingKeys) -> Bucket:
    """Decrypt a bucket record; raises SealError or FormatError unless it is authentic and for this bucket."""
    for generation, copy in _parse_encrypted_bucket_records(sealed):
        # After a merge of the identity store, two keys can have one generation.
        secrets = [key.secret for key in keys if key.generation == generation]
        for secret in secrets:
            with suppress(SealError):
                return _codec.decode(
                    unseal(
                        secret,
                        DomainSeparationLabel.BUCKET,
                        copy[:NONCE_BYTES],
                        copy[NONCE_BYTES:],
                        _build_associated_data(generation, name),
                    )
                )
        if secrets:  # if this copy is damaged, do not fall back to an older one
            raise SealError("the bucket record failed authentication")
    raise SealError("the bucket record is encrypted under a key that the authentication service does not have")


def reencrypt_bucket_record(sealed: bytes, name: str, keys: SealingKeys, randomness: Randomness) -> bytes:
    """Re-encrypt a bucket record under the newest key.

    Returns empty bytes if the record already uses that key, or cannot be decrypted.
    """
    try:
        if _parse_encrypted_bucket_records(sealed)[0].generation >= keys[0].generation:
            return b""
        return encrypt_bucket_record(decrypt_bucket_record(sealed, name, keys), keys, randomness, sealed)
    except SealError, FormatError:
        return b""


def _parse_encrypted_bucket_records(sealed: bytes) -> tuple[_SealedBucketRecord, ...]:
    """Split a stored bucket record (owner, policy and settings) into its ciphertexts, newest first.

    The authentication service rotates the key that encrypts these records. Each ciphertext is under a different version
    of that key.
    """
    if sealed[:1] == _SINGLE_KEY_RECORD_FORMAT:
        return (_SealedBucketRecord(1, sealed[1:]),)
    if sealed[:1] != _MULTI_KEY_RECORD_FORMAT:
        raise SealError("the bucket record has an unknown format")
    copies = _copies_codec.decode(sealed[1:])
    generations = [copy.generation for copy in copies]
    if not copies or generations != sorted(set(generations), reverse=True):
        raise FormatError("the encrypted copies of a bucket record are not in descending order of key generation")
    return copies


def _build_associated_data(generation: int, name: str) -> bytes:
    """Return the associated data for encrypting a bucket record: the encryption key's version and the bucket name."""
    return (
        _SINGLE_KEY_RECORD_FORMAT if generation == 1 else _MULTI_KEY_RECORD_FORMAT + generation.to_bytes(4, "big")
    ) + name.encode()
