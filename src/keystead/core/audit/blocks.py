"""The format of audit trails: audit files (*parts*) that consist of hash-chained blocks (``spec/audit-trail.md``).

A block consists of its length, its content, a MAC by which the module recognizes its own blocks, and a digest: the
SHA-256 of the previous digest, the content and the MAC. Any change, omission or insertion breaks all following digests,
and the module regularly signs the newest one. Zeros may follow the last block, because space is preallocated.

In files of version 2, the audit records (fields named ``uses``) of one frame of requests are grouped by account, and
each group contains the digest of the account's previous group. Anyone who has one account's records can therefore
verify that none is missing, without seeing those of other accounts.
"""

from collections.abc import Mapping
from typing import Annotated, Final, Literal, TypeAlias

import msgspec
from msgspec import Meta

from keystead.core.encoding import Bytes16, Bytes32, StrictCodec
from keystead.core.protocols.proof import (
    ACCESS_KEY_CONTEXT_KEYS,
    ORIGINAL_CALLER_CONTEXT_KEY,
    VIA_SERVICE_CONDITION_KEY,
    CallerClaims,
    IdentityPolicyClaims,
    encode_caller_claims,
)
from keystead.primitives.digest import Mac, sha256
from keystead.primitives.openssh import OperatorPublicKey
from keystead.primitives.signatures import IdentityPublicKey

INITIAL_CHAIN_DIGEST: Final = bytes(32)
"""The digest that each audit file's hash chain starts from. The link to the previous file is in the file's header."""
LENGTH_PREFIX_BYTES: Final = 4
"""The length prefix is a big-endian integer."""
MAC_TAG_BYTES: Final = 32
DIGEST_BYTES: Final = 32
"""The digest follows the MAC."""
_RECORDED_CONDITION_KEYS: Final = (
    "aws:sourceip",
    "aws:useragent",
    "aws:userid",
    "aws:tokenissuetime",
    "aws:multifactorauthpresent",
    "aws:sourceidentity",
    ORIGINAL_CALLER_CONTEXT_KEY,
    VIA_SERVICE_CONDITION_KEY,
)
PARAMETERS_CONTEXT_KEY: Final = "parameters"
"""The entry of the recorded claims' context that has the parameters of a change. It is never copied from a proof."""
RESULTS_CONTEXT_KEY: Final = "results"
"""Like PARAMETERS_CONTEXT_KEY, for the IDs in the response to a change."""
APPROVERS_CONTEXT_KEY: Final = "approved-by"
"""The entry that names the operators who approved a change. It is never copied from a proof either."""

NonNegativeInt = Annotated[int, Meta(ge=0)]
DISCARD_DAMAGE_ACTION: Final = "Keystead.DiscardDamagedKey"
QUORUM_PRINCIPAL: Final = "quorum"
"""The caller in the record of a change that the operators approved. Customers do not learn the operators' names."""


class ModuleAuditFileHeader(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The first block of a module's audit file. A module starts a new file at startup and when one is full."""

    version: Literal[1, 2]
    """Version 2 groups audit records by account."""
    ed25519: Bytes32
    """This and ``mldsa65`` are the module's public keys, from which its ID is derived."""
    mldsa65: Annotated[bytes, Meta(min_length=1952, max_length=1952)]
    part: Annotated[int, Meta(ge=1)]
    """Number of this audit file."""
    uses: NonNegativeInt
    """Number of audit records in all previous files."""
    previous: Bytes32
    """Digest of the previous file's last block; INITIAL_CHAIN_DIGEST if there is none."""

    @property
    def identity(self) -> IdentityPublicKey:
        """The module's public keys."""
        return IdentityPublicKey(self.ed25519, self.mldsa65)


class ServiceAuditFileHeader(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """The first block of an authentication service's audit file. CLI commands on its host append to these files too."""

    version: Literal[1]
    ed25519: Bytes32
    """The public key with which the service is registered as an operator of the domain."""
    part: Annotated[int, Meta(ge=1)]
    uses: NonNegativeInt
    previous: Bytes32


Header: TypeAlias = ModuleAuditFileHeader | ServiceAuditFileHeader


def build_header(
    public: IdentityPublicKey | OperatorPublicKey, part: int, uses: int, previous: bytes, version: Literal[1, 2] = 1
) -> Header:
    """Return the header of an audit file whose writer has the public keys ``public``.

    ``version`` is the file format. It is ignored for authentication services, which always write format 1.
    """
    if isinstance(public, OperatorPublicKey):
        return ServiceAuditFileHeader(1, public.ed25519, part, uses, previous)
    return ModuleAuditFileHeader(version, public.ed25519, public.mldsa65, part, uses, previous)


class AuditRecord(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One authenticated request and its outcome."""

    id: Bytes16
    """The ID that the authentication service gave to its proof of the request. Responses show it as the request ID."""
    claims_index: NonNegativeInt
    """Index into the block's ``standings``, which selects the claims that name the caller and the operation."""
    keys: tuple[NonNegativeInt, ...]
    """Indexes of the requested or created keys."""
    contexts: tuple[Mapping[str, str], ...]
    """The encryption context for each key; empty for created keys."""
    code: str
    """The error code; empty if the request succeeded."""


class RecordBlock(msgspec.Struct, frozen=True, array_like=True, tag=2, gc=False):
    """The audit records of one frame (a message with one or more requests), written before the module responds.

    Audit files of version 2 use GroupedRecordBlock instead.
    """

    time: int
    """Milliseconds since the Unix epoch."""
    standings: tuple[bytes, ...]
    """The distinct claims of the records, from ``encode_audited_claims``."""
    keys: tuple[str, ...]
    """Distinct ARNs."""
    uses: tuple[AuditRecord, ...]


class SignatureBlock(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """A signature over all preceding blocks, made by the module or service that writes the audit trail."""

    signature: bytes
    """Signs the previous digest with Ed25519; modules also sign it with ML-DSA-65."""


class HashChainHead(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The end of one account's hash chain, in a whole audit trail or in the portion that was read."""

    uses: NonNegativeInt
    """Sequence number of the account's last audit record in this audit trail."""
    digest: Bytes32
    """Digest of the AuditRecordsForAccount that contain this record; INITIAL_CHAIN_DIGEST if there is none."""


HEAD_OF_EMPTY_HASH_CHAIN: Final = HashChainHead(0, INITIAL_CHAIN_DIGEST)


class HashChainCheckpoint(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """Lists where each account's hash chain ends in the preceding audit files.

    In some files of version 2, this block follows the header.
    """

    since: Annotated[int, Meta(ge=0)]
    """Time at which the per-account hash chains start. Earlier records are in files of version 1, which have no such
    chains. 0 if there are no earlier records.
    """
    ends: Mapping[str, HashChainHead]


class AuditRecordsForAccount(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The audit records of one frame that belong to one account. Other fields are as in RecordBlock."""

    time: int
    account: str
    before: HashChainHead
    """The end of the account's hash chain before these records."""
    standings: tuple[bytes, ...]
    keys: tuple[str, ...]
    uses: tuple[AuditRecord, ...]

    @property
    def last_sequence_number(self) -> int:
        """The sequence number, within the account, of the last record in this group."""
        return self.before.uses + len(self.uses)


class GroupedRecordBlock(msgspec.Struct, frozen=True, array_like=True, tag=6, gc=False):
    """The audit records of one frame, grouped by account."""

    accounts: tuple[bytes, ...]
    """Encoded AuditRecordsForAccount."""


class ConfirmationBlock(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """States that each earlier change is confirmed or corrected, except for those listed."""

    unconfirmed: tuple[RecordBlock, ...]
    """Copies of the records of the changes whose results the module still awaits. They do not count as records."""


Block = Header | RecordBlock | SignatureBlock | HashChainCheckpoint | GroupedRecordBlock | ConfirmationBlock
_codec: Final[StrictCodec[Block]] = StrictCodec(Block, "a block of an audit trail")
ENCODED_CHECKPOINT_PREFIX: Final = _codec.encode(HashChainCheckpoint(0, {}))[:-2]
"""The first bytes of every encoded HashChainCheckpoint."""
ACCOUNT_RECORDS_CODEC: Final[StrictCodec[AuditRecordsForAccount]] = StrictCodec(
    AuditRecordsForAccount, "an account's records"
)


def encode_audited_claims(claims: CallerClaims, parameters: str = "", results: str = "") -> bytes:
    """Encode the facts (claims) about an authenticated caller, keeping only those that audit trails record.

    Omits the caller's policies and tags, and the information about which other principals exist. These are long, and
    say nothing about the use of keys.
    """
    attached = claims.attached
    names = _RECORDED_CONDITION_KEYS + ACCESS_KEY_CONTEXT_KEYS
    context = {name: claims.context[name] for name in names if name in claims.context}
    if parameters:
        context[PARAMETERS_CONTEXT_KEY] = parameters
    if results:
        context[RESULTS_CONTEXT_KEY] = results
    return encode_caller_claims(
        CallerClaims(
            claims.principal,
            claims.account,
            claims.region,
            claims.action,
            claims.audience,
            context,
            None if attached is None else IdentityPolicyClaims(attached.unique_id, attached.role, (), "", ()),
        )
    )


def encode_block(block: Block, previous: bytes, mac: Mac) -> tuple[bytes, bytes]:
    """Encode a block of an audit file, and return the encoded bytes and their digest.

    ``previous`` is the digest of the preceding block, to which the new block is chained.
    """
    content = _codec.encode(block)
    tag = mac.compute_tag(previous, content)
    digest = sha256(b"".join((previous, content, tag)))
    return b"".join((len(content).to_bytes(LENGTH_PREFIX_BYTES, "big"), content, tag, digest)), digest


def read_block(
    part: memoryview, start: int, previous: bytes, mac: Mac | None = None
) -> tuple[Block, bytes, int] | None:
    """Decode the block at offset ``start``; return it with its digest and its end offset.

    Returns None if there is no complete block whose hash chains to the digest ``previous``. Raises FormatError for a
    correctly chained block of an unknown format, and SignatureError if ``mac`` is given and the block's MAC is wrong.
    """
    content_start = start + LENGTH_PREFIX_BYTES
    content_end = content_start + int.from_bytes(part[start:content_start], "big")
    content, tag = bytes(part[content_start:content_end]), part[content_end : content_end + MAC_TAG_BYTES]
    digest = bytes(part[content_end + MAC_TAG_BYTES : content_end + MAC_TAG_BYTES + DIGEST_BYTES])
    # A block that was edited, inserted, reordered or only partly written does not continue the hash chain.
    if sha256(b"".join((previous, content, tag))) != digest:
        return None
    # Anyone can recompute digests. The MAC stops an attacker with disk access from appending forged blocks that the
    # module would sign after a restart.
    if mac is not None:
        mac.verify(bytes(tag), previous, content)
    return _codec.decode(content), digest, content_end + MAC_TAG_BYTES + DIGEST_BYTES


def compute_account_digest(encoded: bytes) -> bytes:
    """Return the SHA-256 digest of an encoded group of one account's audit records.

    Each group contains the digest of the previous group, so the result also covers the account's earlier records.
    """
    return sha256(encoded)
