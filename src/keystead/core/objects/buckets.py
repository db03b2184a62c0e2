"""The bucket record: a bucket's owner, policy and default KMS key.

The authentication service seals the record, and the storage service stores it in the object store. So neither the
object store nor the storage service can change a bucket's owner, policy or key. They can only hide a change by
presenting an older record.
"""

from contextlib import suppress
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from keystead.core.encoding import StrictCodec
from keystead.core.identities.sealing_keys import SealingKeys
from keystead.core.objects.documents import document, parse_document
from keystead.core.policy.evaluation import STORAGE_KEY_ALIAS
from keystead.core.ports import Randomness
from keystead.errors import FormatError, SealError, ServiceError
from keystead.identifiers import AccountId, Region, alias_arn, is_key_id, key_arn, parse_arn
from keystead.primitives.labels import Label
from keystead.primitives.sealing import NONCE, seal, unseal

DEFAULT_KEY: Final = STORAGE_KEY_ALIAS
"""Alias of the key that the storage service creates when an account first needs one."""
_FIRST: Final = b"\x01"
"""Format byte of a record under the sealing key of generation 1, the only key that version 0.2 has."""
_LATER: Final = b"\x02"
_ROOM: Final = 32_768
"""Limit for the copies under former sealing keys. Every request for a bucket carries its record."""
_KEY: Final = "KMSMasterKeyID"
_ALGORITHM: Final = "SSEAlgorithm"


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

    @property
    def key(self) -> str:
        """The ARN of the key or alias for objects whose request names none."""
        return self.default_key or alias_arn(self.region, self.account, DEFAULT_KEY)


_codec: Final[StrictCodec[Bucket]] = StrictCodec(Bucket, "the record of a bucket")


class _Form(NamedTuple):
    """A bucket record sealed under one generation of the sealing key."""

    generation: int
    sealed: bytes
    """The nonce, followed by the ciphertext."""


_forms: Final[StrictCodec[tuple[_Form, ...]]] = StrictCodec(tuple[_Form, ...], "the forms of a bucket's record")


def seal_bucket(bucket: Bucket, keys: SealingKeys, randomness: Randomness, before: bytes = b"") -> bytes:
    """Seal a bucket record that replaces the sealed record ``previous``.

    The result retains the last copy under each former sealing key. The installation no longer uses those keys, but a
    backup from their time can then be restored beside today's object store.
    """
    generation, nonce = keys[0].generation, randomness.token(NONCE)
    sealed = seal(keys[0].secret, Label.BUCKET, nonce, _codec.encode(bucket), _bound(generation, bucket.name))
    newest = _Form(generation, nonce + sealed)
    if generation == 1:
        return _FIRST + newest.sealed
    older, room = [], _ROOM
    for form in _read_forms(before) if before else ():
        room -= len(form.sealed)
        if form.generation < generation and room >= 0:
            older.append(form)
    return _LATER + _forms.encode((newest, *older))


def open_bucket(sealed: bytes, name: str, keys: SealingKeys) -> Bucket:
    """Return the record of the bucket with this name; raises SealError or FormatError for anything else."""
    for generation, form in _read_forms(sealed):
        # After a merge of the identity store, two keys can have one generation.
        secrets = [key.secret for key in keys if key.generation == generation]
        for secret in secrets:
            with suppress(SealError):
                return _codec.decode(unseal(secret, Label.BUCKET, form[:NONCE], form[NONCE:], _bound(generation, name)))
        if secrets:  # an older copy must not stand in for one that was damaged
            raise SealError("the bucket record failed authentication")
    raise SealError("the record of a bucket is sealed under a key that is not in use")


def renewed(sealed: bytes, name: str, keys: SealingKeys, randomness: Randomness) -> bytes:
    """Reseal a record under the newest key; return empty bytes if it is already current or does not open."""
    try:
        if _read_forms(sealed)[0].generation >= keys[0].generation:
            return b""
        return seal_bucket(open_bucket(sealed, name, keys), keys, randomness, sealed)
    except (SealError, FormatError):
        return b""


def _read_forms(sealed: bytes) -> tuple[_Form, ...]:
    """Return the sealed copies in a record, newest first."""
    if sealed[:1] == _FIRST:
        return (_Form(1, sealed[1:]),)
    if sealed[:1] != _LATER:
        raise SealError("the record of a bucket has an unknown format")
    forms = _forms.decode(sealed[1:])
    generations = [form.generation for form in forms]
    if not forms or generations != sorted(set(generations), reverse=True):
        raise FormatError("the sealed copies in a bucket record are out of order")
    return forms


def _bound(generation: int, name: str) -> bytes:
    """Return the associated data that binds a sealed copy to its key generation and bucket name."""
    return (_FIRST if generation == 1 else _LATER + generation.to_bytes(4, "big")) + name.encode()


def with_encryption(bucket: Bucket, configuration: bytes) -> Bucket:
    """Return the bucket with the default key from a ServerSideEncryptionConfiguration.

    Raises ServiceError: MalformedXML, or InvalidArgument for a key of another account. Only individual requests can
    name such a key.
    """
    root = parse_document(configuration)
    algorithm, key = root.findtext(f".//{{*}}{_ALGORITHM}"), root.findtext(f".//{{*}}{_KEY}")
    if algorithm not in ("aws:kms", "AES256"):
        raise ServiceError("InvalidArgument", "SSEAlgorithm must be aws:kms or AES256.")
    return replace(bucket, default_key=_in_own_account(bucket, (key or "").strip()))


def _in_own_account(bucket: Bucket, named: str) -> str:
    """Return the ARN of a key or alias, which must be in the bucket's account and region."""
    if not named:
        return ""
    arn = parse_arn(named)
    if arn is not None and (arn.account, arn.region) == (bucket.account, bucket.region):
        return named
    if named.startswith("alias/"):
        return alias_arn(bucket.region, bucket.account, named)
    if is_key_id(named):
        return key_arn(bucket.region, bucket.account, named)
    raise ServiceError(
        "InvalidArgument",
        "A bucket's default key must be in the bucket's account and region. Individual requests may name other keys.",
    )


def encryption_of(bucket: Bucket) -> str:
    """Return the ServerSideEncryptionConfiguration, which every bucket has."""
    by_default = {_ALGORITHM: "aws:kms", _KEY: bucket.key}
    rule = {"ApplyServerSideEncryptionByDefault": by_default, "BucketKeyEnabled": "false"}
    return document("ServerSideEncryptionConfiguration", {"Rule": rule}).decode()
