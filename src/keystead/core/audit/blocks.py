"""The format of audit trails: parts that consist of chained blocks (``spec/audit-trail.md``).

A block is its length, its content, a MAC by which the module recognizes its own blocks, and a digest: the SHA-256 of
the previous digest, content and MAC. Any change, omission or insertion breaks all following digests, and the module
regularly signs the newest one. Zeros may follow the last block, because space is allocated in advance.

In parts of version 2, the uses of a frame stand apart for each account that they concern, and name the ones before. So
whoever has one account's uses can verify that none is missing, without those of others.
"""

from collections.abc import Mapping
from typing import Annotated, Final, Literal, TypeAlias

import msgspec
from msgspec import Meta

from keystead.core.encoding import Bytes16, Bytes32, StrictCodec
from keystead.core.protocols.proof import SESSION_ORIGIN, VIA_SERVICE, AttachedClaims, StandingClaims, encoded
from keystead.primitives.digest import Mac, sha256
from keystead.primitives.openssh import OperatorPublic
from keystead.primitives.signatures import IdentityPublic

FIRST_DIGEST: Final = bytes(32)
"""The digest before the first block of each part, whose content has the last digest of the previous part."""
LENGTH: Final = 4
"""Size of the length prefix, a big-endian number."""
TAG: Final = 32
DIGEST: Final = 32
"""Follows the MAC."""
_CONDITION_KEYS: Final = (
    "aws:sourceip",
    "aws:useragent",
    "aws:userid",
    "aws:tokenissuetime",
    "aws:multifactorauthpresent",
    "aws:sourceidentity",
    SESSION_ORIGIN,
    VIA_SERVICE,
)
"""Condition keys that audit trails record."""

Place = Annotated[int, Meta(ge=0)]


class PartHeader(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The first block of a part. A module begins a new part when it starts and when a part is full."""

    version: Literal[1, 2]
    """Version 2 has the uses of each account apart, and needs format level 3."""
    ed25519: Bytes32
    """With ``mldsa65`` the module's public keys, from which its id derives."""
    mldsa65: Annotated[bytes, Meta(min_length=1952, max_length=1952)]
    part: Annotated[int, Meta(ge=1)]
    """Number of this part."""
    uses: Place
    """Number of uses in all previous parts."""
    previous: Bytes32
    """Digest of the previous part's last block; FIRST_DIGEST if there is none."""

    @property
    def identity(self) -> IdentityPublic:
        """The module's public keys."""
        return IdentityPublic(self.ed25519, self.mldsa65)


class ServiceHeader(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """The first block of a part that an authentication service wrote, or a command in its place."""

    version: Literal[1]
    ed25519: Bytes32
    """The public key of the service's operator."""
    part: Annotated[int, Meta(ge=1)]
    uses: Place
    previous: Bytes32


Header: TypeAlias = PartHeader | ServiceHeader


def begun_by(
    public: IdentityPublic | OperatorPublic, part: int, uses: int, previous: bytes, version: Literal[1, 2] = 1
) -> Header:
    """Return the first block of a part whose author has these public keys; only modules write version 2."""
    if isinstance(public, OperatorPublic):
        return ServiceHeader(1, public.ed25519, part, uses, previous)
    return PartHeader(version, public.ed25519, public.mldsa65, part, uses, previous)


class Use(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One authentic request and its outcome."""

    id: Bytes16
    """The proof's id. As a UUID it is the request id in the response."""
    standing: Place
    """Index of the block's entry for caller and operation."""
    keys: tuple[Place, ...]
    """Indexes of the requested or created keys."""
    contexts: tuple[Mapping[str, str], ...]
    """The encryption context for each key; empty for created keys."""
    code: str
    """The error code; empty if the request succeeded."""


class UseBlock(msgspec.Struct, frozen=True, array_like=True, tag=2, gc=False):
    """The requests of one frame, written before the module responds. Parts of version 2 have AccountBlocks instead."""

    time: int
    """Milliseconds since the Unix epoch."""
    standings: tuple[bytes, ...]
    """Distinct results of ``recorded_claims``."""
    keys: tuple[str, ...]
    """Distinct ARNs."""
    uses: tuple[Use, ...]


class SignatureBlock(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The author's signature of everything before."""

    signature: bytes
    """Ed25519 and, of a module, ML-DSA-65, over the previous digest."""


class AccountEnd(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Where a trail, or what was read of it, ends for one account."""

    uses: Place
    """Number of the account's last use, counted from the first one in this trail."""
    digest: Bytes32
    """``account_digest`` of the AccountUses with that use; FIRST_DIGEST if there is none."""


NO_USE: Final = AccountEnd(0, FIRST_DIGEST)


class AccountEnds(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """Where the parts before end for each account. It follows the header of some parts of version 2."""

    since: Annotated[int, Meta(ge=0)]
    """Uses before this time do not count, because they are in parts of version 1; 0 if all count."""
    ends: Mapping[str, AccountEnd]


class AccountUses(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The requests of one frame that concern one account, otherwise like UseBlock."""

    time: int
    account: str
    before: AccountEnd
    """Where the trail ended for this account."""
    standings: tuple[bytes, ...]
    keys: tuple[str, ...]
    uses: tuple[Use, ...]

    @property
    def last(self) -> int:
        """Number of the account's last use in here."""
        return self.before.uses + len(self.uses)


class AccountBlock(msgspec.Struct, frozen=True, array_like=True, tag=6, gc=False):
    """The requests of one frame, for each account that they concern."""

    accounts: tuple[bytes, ...]
    """Encoded AccountUses."""


Block = Header | UseBlock | SignatureBlock | AccountEnds | AccountBlock
_codec: Final[StrictCodec[Block]] = StrictCodec(Block, "a block of an audit trail")
ENDS: Final = _codec.encode(AccountEnds(0, {}))[:-2]
"""How the content of a block with ends begins."""
ACCOUNT_USES: Final[StrictCodec[AccountUses]] = StrictCodec(AccountUses, "an account's uses")


def recorded_claims(standing: StandingClaims) -> bytes:
    """Return the encoded claims that audit trails record.

    Omits policies, tags and the existence of other principals, which are long and say nothing about the use of keys.
    """
    attached = standing.attached
    return encoded(
        StandingClaims(
            standing.principal,
            standing.account,
            standing.region,
            standing.action,
            standing.audience,
            {name: standing.context[name] for name in _CONDITION_KEYS if name in standing.context},
            None if attached is None else AttachedClaims(attached.unique_id, attached.role, (), "", ()),
        )
    )


def write_block(block: Block, previous: bytes, own: Mac) -> tuple[bytes, bytes]:
    """Return the encoded block that follows the digest ``previous``, and its own digest."""
    content = _codec.encode(block)
    tag = own.tag(previous, content)
    digest = sha256(b"".join((previous, content, tag)))
    return b"".join((len(content).to_bytes(LENGTH, "big"), content, tag, digest)), digest


def read_block(
    part: memoryview, start: int, previous: bytes, own: Mac | None = None
) -> tuple[Block, bytes, int] | None:
    """Return the block at ``start``, its digest and its end; None unless a complete block follows ``previous``.

    Raises FormatError for a linked block of an unknown format, and SignatureError if ``own`` is given and the MAC is
    wrong.
    """
    begins = start + LENGTH
    ends = begins + int.from_bytes(part[start:begins], "big")
    content, tag = bytes(part[begins:ends]), part[ends : ends + TAG]
    digest = bytes(part[ends + TAG : ends + TAG + DIGEST])
    if sha256(b"".join((previous, content, tag))) != digest:
        return None
    if own is not None:
        own.verify(bytes(tag), previous, content)
    return _codec.decode(content), digest, ends + TAG + DIGEST


def account_digest(encoded: bytes) -> bytes:
    """Return the digest of encoded AccountUses. They name those before, so it determines all uses of the account."""
    return sha256(encoded)
