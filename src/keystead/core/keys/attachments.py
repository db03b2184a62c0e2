"""Encodes the tags, aliases and grants of a key: canonical MessagePack, or no bytes if there are none."""

from itertools import pairwise
from operator import attrgetter
from typing import Annotated, Final, Literal

import msgspec

from keystead.core.encoding import StrictCodec
from keystead.core.protocols.aws_json.shapes import GrantOperation
from keystead.errors import FormatError, RecordError
from keystead.identifiers import AccountId, AliasName
from keystead.primitives.cache import cache_results


class KeyTag(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A tag. Tag keys are unique within one KMS key."""

    key: str
    value: str


class KeyAlias(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An alias of the key, with the times of its creation and last update in milliseconds."""

    name: AliasName
    created: int
    updated: int


class GrantConstraint(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The encryption context that a request must equal or contain."""

    kind: Literal["Equals", "Subset"]
    pairs: tuple[tuple[str, str], ...]
    """Sorted by name."""


class KeyGrant(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A grant (``spec/policy.md``, Grants); an empty string stands for a missing member."""

    grant_id: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]
    created: int
    issuer: AccountId
    """The account that created the grant."""
    grantee: str
    retiring: str
    operations: tuple[GrantOperation, ...]
    """Sorted by name."""
    constraint: GrantConstraint | None
    name: str


class _StartOfGrant(msgspec.Struct, array_like=True, gc=False):
    """The members of ``KeyGrant`` up to the retiring principal. Decoding skips the others."""

    grant_id: msgspec.Raw
    created: msgspec.Raw
    issuer: msgspec.Raw
    grantee: msgspec.Raw
    retiring: str


_STARTS_OF_GRANTS_DECODER: Final = msgspec.msgpack.Decoder(list[_StartOfGrant])
_TAGS_CODEC: Final = StrictCodec[tuple[KeyTag, ...]](tuple[KeyTag, ...], "tags")
_ALIASES_CODEC: Final = StrictCodec[tuple[KeyAlias, ...]](tuple[KeyAlias, ...], "aliases")
_GRANTS_CODEC: Final = StrictCodec[tuple[KeyGrant, ...]](tuple[KeyGrant, ...], "grants")


def encode_tags(tags: tuple[KeyTag, ...]) -> bytes:
    """Encode tags, in the order in which they were added."""
    return _TAGS_CODEC.encode(tags) if tags else b""


def decode_tags(encoded: bytes) -> tuple[KeyTag, ...]:
    """Decode tags; raises RecordError for anything but the output of ``encode_tags``."""
    tags = _decode_attachment(_TAGS_CODEC, encoded)
    if len({tag.key for tag in tags}) != len(tags):
        raise RecordError("duplicate tag key")
    return tags


def encode_aliases(aliases: tuple[KeyAlias, ...]) -> bytes:
    """Encode aliases, sorted by name."""
    return _ALIASES_CODEC.encode(tuple(sorted(aliases, key=_get_alias_name))) if aliases else b""


@cache_results("aliases", lambda aliases, encoded: 300 * (1 + len(aliases)) + 2 * len(encoded))
def decode_aliases(encoded: bytes) -> tuple[KeyAlias, ...]:
    """Decode aliases, sorted by name; raises RecordError for anything but the output of ``encode_aliases``."""
    aliases = _decode_attachment(_ALIASES_CODEC, encoded)
    if any(low.name >= high.name for low, high in pairwise(aliases)):
        raise RecordError("the aliases are not sorted")
    return aliases


def encode_grants(grants: tuple[KeyGrant, ...]) -> bytes:
    """Encode grants, sorted by id."""
    return _GRANTS_CODEC.encode(tuple(sorted(grants, key=attrgetter("grant_id")))) if grants else b""


def decode_grants(encoded: bytes) -> tuple[KeyGrant, ...]:
    """Decode grants, sorted by id; raises RecordError for anything but the output of ``encode_grants``."""
    grants = _decode_attachment(_GRANTS_CODEC, encoded)
    if any(low.grant_id >= high.grant_id for low, high in pairwise(grants)):
        raise RecordError("the grants are not sorted")
    return grants


def read_retiring_principals(encoded: bytes) -> set[str]:
    """Return the retiring principals of encoded grants, for a lookup aid; raises RecordError.

    The other members are not read. A module decodes the grants in full before it relies on any of them.
    """
    try:
        grants = _STARTS_OF_GRANTS_DECODER.decode(encoded) if encoded else []
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        raise RecordError("an attachment is malformed") from None
    return {grant.retiring for grant in grants} - {""}


def _get_alias_name(alias: KeyAlias) -> AliasName:
    return alias.name


def _decode_attachment[T](codec: StrictCodec[tuple[T, ...]], encoded: bytes) -> tuple[T, ...]:
    if not encoded:
        return ()
    try:
        values = codec.decode(encoded)
    except FormatError as error:
        raise RecordError("an attachment is malformed") from error
    if not values:
        raise RecordError("an attachment has no entries")
    return values
