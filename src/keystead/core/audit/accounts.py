"""Separates the audit records of each account in a module's audit trail (``spec/audit-trail.md``, section 5).

A record belongs to the caller's account. In a cross-account request, it also belongs to each account that owns a key
which the caller was authorized to use. As in AWS CloudTrail, those other accounts do not see the caller's name.
"""

from collections.abc import Mapping, Sequence
from math import inf
from typing import Final, Literal

from msgspec.structs import replace

from keystead.core.audit import blocks
from keystead.core.audit.blocks import AuditRecord, AuditRecordsForAccount, HashChainHead, RecordBlock
from keystead.core.audit.unstored_changes import is_correction
from keystead.core.ports import Buffer
from keystead.core.protocols.proof import VIA_SERVICE_CONDITION_KEY, decode_caller_claims, encode_caller_claims
from keystead.primitives.cache import cache_results

_ARN_ACCOUNT_INDEX: Final = 4
_PRE_AUTHORIZATION_ERRORS: Final = frozenset(
    {"AccessDeniedException", "LimitExceededException", "NotFoundException", "ThrottlingException"}
)
"""Error codes that a request can get before policies have authorized the caller to use a key."""
_BATCH_ITEMS_SEPARATOR: Final = " (items "
"""Separates each error code of a batch from the numbers of the items that failed with it."""
_CROSS_ACCOUNT_CONDITION_KEYS: Final = frozenset(
    {
        "aws:sourceip",
        "aws:useragent",
        VIA_SERVICE_CONDITION_KEY,
        blocks.PARAMETERS_CONTEXT_KEY,
        blocks.RESULTS_CONTEXT_KEY,
    }
)
"""The entries of the caller's context that other accounts may see. Its access keys must never be among them."""
PRINCIPAL_ID_CONDITION_KEY: Final = "aws:userid"
"""Other accounts always see this condition key."""
_MAX_ENCODED_RECORDS_BYTES: Final = 1024 * 1024
"""An account's records are split above this size, so that each piece fits into a lookup response."""
_CHECKPOINT_BYTES_PER_ACCOUNT: Final = 60
"""Approximate size of one account's entry in a HashChainCheckpoint."""


class AccountHashChainTracker:
    """Tracks the end of each account's hash chain in a module's audit trail.

    The audit records of one account are linked by hashes, so that a reader can verify that none of them is missing.
    """

    def __init__(self, version: Literal[1, 2], ends: Mapping[str, HashChainHead], since: int = 0) -> None:
        """Continue each account's hash chain from its entry in ``ends``.

        ``version`` is the format version of the audit files. Version 1 has no separate hash chain for each account.

        ``since`` has the same meaning as in HashChainCheckpoint.
        """
        self.version: Final = version
        self.since: Final = since
        self.ends = dict(ends)
        self._pending_ends: dict[str, HashChainHead] = {}
        """Chain ends that take effect once the last built block is written."""
        self._bytes_since_ends_block = inf
        """Infinite until the first HashChainCheckpoint is written."""

    def get_chain_head(self, account: str) -> HashChainHead:
        """Return the newest position in an account's hash chain."""
        return self.ends.get(account, blocks.HEAD_OF_EMPTY_HASH_CHAIN)

    def build_block(self, frame: RecordBlock) -> RecordBlock | blocks.GroupedRecordBlock:
        """Convert a batch of audit records into the next block to append to the audit file."""
        if self.version == 1:
            return frame
        written: list[bytes] = []
        self._pending_ends = {}
        for account, own in _group_by_account(frame).items():
            uses = AuditRecordsForAccount(
                frame.time, account, self.get_chain_head(account), own.standings, own.keys, own.uses
            )
            self._pending_ends[account] = _append_encoded_records(uses, written)
        return blocks.GroupedRecordBlock(tuple(written))

    def commit_block(self, size: int) -> None:
        """Record that a block of ``size`` bytes was written, and advance the hash chains of its accounts."""
        self.ends |= self._pending_ends
        self._pending_ends = {}
        self._bytes_since_ends_block += size

    def build_checkpoint_if_due(self) -> blocks.HashChainCheckpoint | None:
        """Return a checkpoint for the start of an audit file, or None if it is too early for another one.

        A checkpoint lists the newest hash of each account's hash chain. It is due once the data written since the last
        checkpoint is as large as a new checkpoint. This limit stops checkpoints from taking more space than the audit
        records when there are many accounts and short files.
        """
        is_due = self.version > 1 and self._bytes_since_ends_block >= _CHECKPOINT_BYTES_PER_ACCOUNT * len(self.ends)
        return blocks.HashChainCheckpoint(self.since, dict(self.ends)) if is_due else None

    def request_checkpoint(self) -> None:
        """Make the next checkpoint due, because the last one may be lost."""
        self._bytes_since_ends_block = inf

    def mark_checkpoint_written(self) -> None:
        """Note that a checkpoint was written, by resetting the byte count that decides when the next one is due."""
        self._bytes_since_ends_block = 0


def compute_initial_hash_chain_heads(first: Buffer) -> Mapping[str, HashChainHead]:
    """Return the newest hash of each account's hash chain, computed from the records in the first audit file.

    The first audit file of a new installation is in format 1, which has no per-account hash chains. A module writes
    that format until the coordinator tells it that newer formats are allowed.
    """
    accounts, view = AccountHashChainTracker(2, {}), memoryview(first)
    digest, end = blocks.INITIAL_CHAIN_DIGEST, 0
    while (found := blocks.read_block(view, end, digest)) is not None:
        block, digest, end = found
        if isinstance(block, RecordBlock):
            accounts.build_block(block)
            accounts.commit_block(0)
    return accounts.ends


def _append_encoded_records(uses: AuditRecordsForAccount, written: list[bytes]) -> HashChainHead:
    """Encode an account's audit records, append them to ``written``, and return the new head of its hash chain.

    A large group of records is split into several smaller groups.
    """
    content, half = blocks.ACCOUNT_RECORDS_CODEC.encode(uses), len(uses.uses) // 2
    if len(content) > _MAX_ENCODED_RECORDS_BYTES and half:
        end = uses.before
        for records in (uses.uses[:half], uses.uses[half:]):
            # Claims can have long parameters, so each half gets only its own.
            own = select_records(uses, records)
            piece = AuditRecordsForAccount(uses.time, uses.account, end, own.standings, own.keys, own.uses)
            end = _append_encoded_records(piece, written)
        return end
    written.append(content)
    return HashChainHead(uses.last_sequence_number, blocks.compute_account_digest(content))


def _get_owner_account(arn: str) -> str:
    return "".join(arn.split(":", _ARN_ACCOUNT_INDEX + 1)[_ARN_ACCOUNT_INDEX : _ARN_ACCOUNT_INDEX + 1])


@cache_results("claims", lambda _account, claims: 200 + len(claims))
def _get_caller_account(standing: bytes) -> str:
    return decode_caller_claims(standing).account


@cache_results("claims", lambda reduced, claims: 200 + len(reduced) + len(claims))
def _anonymize_claims(standing: bytes) -> bytes:
    """Reduce a caller's claims to those that other accounts may see: account, principal ID and request origin."""
    claims = decode_caller_claims(standing)
    own_id = claims.account if claims.attached is None else claims.attached.unique_id
    visible = {name: value for name, value in claims.context.items() if name in _CROSS_ACCOUNT_CONDITION_KEYS}
    context = {**visible, PRINCIPAL_ID_CONDITION_KEY: claims.context.get(PRINCIPAL_ID_CONDITION_KEY, own_id)}
    return encode_caller_claims(replace(claims, principal="", context=context, attached=None))


def _group_by_account(frame: RecordBlock) -> dict[str, RecordBlock]:
    """Group a block's audit records by the account that they belong to. Most blocks involve only one account."""
    callers = list(map(_get_caller_account, frame.standings))
    accounts = {*callers, *map(_get_owner_account, frame.keys)}
    if len(accounts) == 1:
        return {callers[0]: frame}
    grouped: dict[str, list[AuditRecord]] = {}
    for use in frame.uses:
        # A key's owner gets the record only if the caller was authorized to use the key. Otherwise a caller could add
        # events to any account's history, or discover keys, just by naming their ARNs.
        owners = [_get_owner_account(frame.keys[index]) for index in use.keys[: _count_keys_caller_may_use(use)]]
        for account in dict.fromkeys((callers[use.claims_index], *owners)):
            grouped.setdefault(account, []).append(use)
    return {account: _redact_for_account(select_records(frame, uses), account) for account, uses in grouped.items()}


def _count_keys_caller_may_use(use: AuditRecord) -> int:
    """Return how many of an audit record's KMS keys, from the first on, are known to have passed authorization.

    - All of them, if the request or any item of a batch succeeded, or if the module approved an unstored change.
    - None, if the request failed with an error that can occur before authorization.
    - Only the first after any other error, because keys are authorized in order.
    """
    failures = [failure.partition(_BATCH_ITEMS_SEPARATOR) for failure in use.code.split("; ")]
    failed_items = sum([numbers.count(",") + 1 for _, _, numbers in failures if numbers])
    if not use.code or is_correction(use.code) or 0 < failed_items < len(use.contexts):
        return len(use.keys)
    return 0 if all(code in _PRE_AUTHORIZATION_ERRORS for code, _, _ in failures) else 1


def list_key_arns_visible_to_caller(use: AuditRecord, keys: Sequence[str], caller: str) -> tuple[str, ...]:
    """Return the key ARNs that may be shown in an event: keys that the caller's account owns or the caller may use.

    Showing other keys would reveal that they exist, who owns them, or which alias they have.
    """
    admitted = _count_keys_caller_may_use(use)
    return tuple([arn for index, arn in enumerate(keys) if index < admitted or _get_owner_account(arn) == caller])


def _redact_for_account(frame: RecordBlock, account: str) -> RecordBlock:
    """Return the records with the callers from all other accounts anonymized."""
    standings = [
        claims if _get_caller_account(claims) == account else _anonymize_claims(claims) for claims in frame.standings
    ]
    return replace(frame, standings=tuple(standings))


def select_records(frame: RecordBlock | AuditRecordsForAccount, uses: Sequence[AuditRecord]) -> RecordBlock:
    """Build a new block from some of the audit records in ``frame``.

    ``uses`` lists the records to keep. Caller details and KMS keys that only the other records refer to are omitted.
    """
    standings = list(dict.fromkeys([use.claims_index for use in uses]))
    keys = list(dict.fromkeys([index for use in uses for index in use.keys]))
    return RecordBlock(
        frame.time,
        tuple([frame.standings[index] for index in standings]),
        tuple([frame.keys[index] for index in keys]),
        tuple(
            [
                AuditRecord(
                    use.id, standings.index(use.claims_index), tuple(map(keys.index, use.keys)), use.contexts, use.code
                )
                for use in uses
            ]
        ),
    )
