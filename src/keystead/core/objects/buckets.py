"""What the authentication service knows of a bucket: who owns it, who may use it, and its default key.

It seals the record, and the storage service keeps it in the object store. So neither the store nor the storage service
can change whose bucket it is, its policy or its key. They can hide a change by showing an older record.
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
"""Alias of the key that the storage service makes when an account first needs one."""
_FIRST: Final = b"\x01"
"""Format of a record under the key of generation 1, which is the only one of version 0.2."""
_LATER: Final = b"\x02"
_ROOM: Final = 32_768
"""Bytes for the forms under former keys. Each request that concerns a bucket carries its record."""
_KEY: Final = "KMSMasterKeyID"
_ALGORITHM: Final = "SSEAlgorithm"


class Bucket(msgspec.Struct, frozen=True, array_like=True, kw_only=True):
    """One bucket."""

    name: str
    account: AccountId
    """Its owner's."""
    region: Region
    created: int
    """Milliseconds since the Unix epoch."""
    policy: str = ""
    """JSON, with unique ids in place of the ARNs of principals; empty if there is none."""
    default_key: str = ""
    """ARN of a key or alias of the owner's account; empty for ``DEFAULT_KEY``."""

    @property
    def key(self) -> str:
        """The ARN of the key or alias for objects whose request names none."""
        return self.default_key or alias_arn(self.region, self.account, DEFAULT_KEY)


_codec: Final[StrictCodec[Bucket]] = StrictCodec(Bucket, "the record of a bucket")


class _Form(NamedTuple):
    """The record as it was sealed under one generation of the key."""

    generation: int
    sealed: bytes
    """With its nonce before it."""


_forms: Final[StrictCodec[tuple[_Form, ...]]] = StrictCodec(tuple[_Form, ...], "the forms of a bucket's record")


def seal_bucket(bucket: Bucket, keys: SealingKeys, randomness: Randomness, before: bytes = b"") -> bytes:
    """Return the sealed record, which replaces the one ``before``.

    It keeps the last form under each former key, which the installation does not use any more: with it, a backup from
    that time can be restored beside the object store of today.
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
        if secrets:  # an older form must not stand in for one that was damaged
            raise SealError("the record of a bucket does not open")
    raise SealError("the record of a bucket is sealed under a key that is not in use")


def renewed(sealed: bytes, name: str, keys: SealingKeys, randomness: Randomness) -> bytes:
    """Return a record under the newest key; empty if it is, or if it does not open."""
    try:
        if _read_forms(sealed)[0].generation >= keys[0].generation:
            return b""
        return seal_bucket(open_bucket(sealed, name, keys), keys, randomness, sealed)
    except (SealError, FormatError):
        return b""


def _read_forms(sealed: bytes) -> tuple[_Form, ...]:
    """Return the forms of a record, newest first."""
    if sealed[:1] == _FIRST:
        return (_Form(1, sealed[1:]),)
    if sealed[:1] != _LATER:
        raise SealError("the record of a bucket has an unknown format")
    forms = _forms.decode(sealed[1:])
    generations = [form.generation for form in forms]
    if not forms or generations != sorted(set(generations), reverse=True):
        raise FormatError("the forms of a bucket's record are not in their order")
    return forms


def _bound(generation: int, name: str) -> bytes:
    """Return what is authenticated with a form."""
    return (_FIRST if generation == 1 else _LATER + generation.to_bytes(4, "big")) + name.encode()


def with_encryption(bucket: Bucket, configuration: bytes) -> Bucket:
    """Return the bucket with the default key of a ServerSideEncryptionConfiguration.

    Raises ServiceError: MalformedXML; InvalidArgument for a key of another account, which requests name themselves.
    """
    root = parse_document(configuration)
    algorithm, key = root.findtext(f".//{{*}}{_ALGORITHM}"), root.findtext(f".//{{*}}{_KEY}")
    if algorithm not in ("aws:kms", "AES256"):
        raise ServiceError("InvalidArgument", "The storage service encrypts with aws:kms.")
    return replace(bucket, default_key=_in_own_account(bucket, (key or "").strip()))


def _in_own_account(bucket: Bucket, named: str) -> str:
    """Return the ARN of a key or alias."""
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
        "The default key of a bucket is one of its owner's account and region. Requests may name others themselves.",
    )


def encryption_of(bucket: Bucket) -> str:
    """Return the ServerSideEncryptionConfiguration, which every bucket has."""
    by_default = {_ALGORITHM: "aws:kms", _KEY: bucket.key}
    rule = {"ApplyServerSideEncryptionByDefault": by_default, "BucketKeyEnabled": "false"}
    return document("ServerSideEncryptionConfiguration", {"Rule": rule}).decode()
