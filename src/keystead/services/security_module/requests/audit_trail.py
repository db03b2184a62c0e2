"""Builds the audit records for the requests of a frame (``spec/audit-trail.md``)."""

from collections.abc import Mapping, Sequence

from keystead import errors
from keystead.core.audit.blocks import AuditRecord, RecordBlock, encode_audited_claims
from keystead.core.audit.parameters import encode_parameters, encode_results
from keystead.core.keys.record import VerifiedKeyRecord
from keystead.core.operations.context import AuditDataForBatchItems
from keystead.core.operations.grant_constraints import get_encryption_context
from keystead.core.operations.lookup import (
    LookupOfOptionalKey,
    LookupOfOptionalKeys,
    LookupOfRequiredKeys,
    verify_records_match_request,
)
from keystead.core.operations.preconditions import MAX_ENCRYPTION_CONTEXT_BYTES, is_encryption_context_too_long
from keystead.core.operations.table import OPERATIONS_THAT_NEED_CONFIRMATION
from keystead.core.protocols.module_session.work import RETRYABLE_ERROR_CODES, WorkItemResult
from keystead.core.protocols.proof import (
    decode_caller_claims,
    get_encoded_caller_claims,
)
from keystead.identifiers import AccountId, key_arn
from keystead.primitives.cache import cache_results
from keystead.services.security_module.requests.stages import AuthenticatedRequest, RequestWithDecryptedKeys


def build_audit_block(
    verified: Sequence[AuthenticatedRequest | WorkItemResult],
    opened: Sequence[RequestWithDecryptedKeys | WorkItemResult],
    outcomes: Sequence[WorkItemResult],
    batches: Sequence[tuple[RequestWithDecryptedKeys, tuple[AuditDataForBatchItems, ...]]],
    now: int,
) -> RecordBlock | None:
    """Return the block of audit records for these requests; None if there is nothing to record.

    ``verified``, ``opened`` and ``outcomes`` each have one entry per request: its result after authentication, after
    loading its keys, and after execution. ``batches`` has the per-item results of batch operations.

    Requests without a valid proof of authentication are omitted. So are requests that the front end will resubmit:
    those that need a custom key store first, had outdated records or unconfirmed new key material, or arrived before
    the module was ready.
    """
    caller_indexes: dict[bytes, int] = {}
    callers: list[bytes] = []
    keys = _KeyIndex()
    uses = []
    for request, with_keys, outcome in zip(verified, opened, outcomes, strict=True):
        if isinstance(request, WorkItemResult) or outcome.key_store_request or outcome.code in RETRYABLE_ERROR_CODES:
            continue
        shared_claims = get_encoded_caller_claims(request.item.proof)
        caller_index = caller_indexes.get(shared_claims)
        if caller_index is None:
            caller_index = len(callers)
            if request.claims.action in OPERATIONS_THAT_NEED_CONFIRMATION:
                # Not shared, as the parameters differ.
                callers.append(_encode_claims_of_change(request, with_keys, outcome))
            else:
                caller_indexes[shared_claims] = caller_index
                callers.append(_encode_claims(shared_claims))
        found = next((found for batch, found in batches if batch is with_keys), ()) if batches else ()
        if not found:
            indexes, contexts = _collect_keys_and_contexts(with_keys, outcome, request.item.body, keys)
            uses.append(AuditRecord(request.claims.id, caller_index, indexes, contexts, outcome.code))
        for use in found:
            indexes = tuple(map(keys.add_key, use.keys))
            uses.append(AuditRecord(request.claims.id, caller_index, indexes, use.contexts, use.code))
    return RecordBlock(now, tuple(callers), tuple(keys.arns), tuple(uses)) if uses else None


def _encode_claims_of_change(
    request: AuthenticatedRequest, opened: RequestWithDecryptedKeys | WorkItemResult, outcome: WorkItemResult
) -> bytes:
    parameters = "" if isinstance(opened, WorkItemResult) else encode_parameters(opened.request)
    return encode_audited_claims(request.claims, parameters, encode_results(outcome.body))


@cache_results("audited_claims", lambda audited, claims: 150 + len(audited) + len(claims))
def _encode_claims(shared_claims: bytes) -> bytes:
    return encode_audited_claims(decode_caller_claims(shared_claims))


class _KeyIndex:
    """The ARNs of the keys in one block of the audit trail. Audit records refer to them by index."""

    __slots__ = ("_indexes", "arns")

    def __init__(self) -> None:
        self.arns: dict[str, int] = {}
        self._indexes: dict[VerifiedKeyRecord, int] = {}

    def add_key(self, key: VerifiedKeyRecord) -> int:
        """Return the index of a key, adding it if it is new."""
        index = self._indexes.get(key)
        if index is None:
            index = self._indexes[key] = self.add_arn(key.metadata.arn)
        return index

    def add_arn(self, arn: str) -> int:
        """Return the index of the key with this ARN, adding it if it is new."""
        return self.arns.setdefault(arn, len(self.arns))


def _collect_keys_and_contexts(
    opened: RequestWithDecryptedKeys | WorkItemResult, outcome: WorkItemResult, body: bytes, index: _KeyIndex
) -> tuple[tuple[int, ...], tuple[Mapping[str, str], ...]]:
    """Add the keys that a request used or created to ``index``, and return their positions in it.

    Also returns the encryption context for each key that was used.
    """
    named = _get_keys_named_in_request(opened, outcome.code) if isinstance(opened, RequestWithDecryptedKeys) else ()
    indexes = [index.add_key(key) for key in named]
    contexts = [_get_encryption_context(opened, number, body) for number in range(len(named))]  # type: ignore[arg-type]  # has keys
    if outcome.change is not None:
        created = [key for key in outcome.change.keys if not (named and key.replaces)]
        indexes += [index.add_arn(key_arn(key.region, key.account, key.key_id)) for key in created]
    return tuple(indexes), tuple(contexts)


def _get_encryption_context(opened: RequestWithDecryptedKeys, key_index: int, body: bytes) -> Mapping[str, str]:
    """Return the encryption context for a key. An oversized one is omitted, so that it cannot flood the disk."""
    found = get_encryption_context(opened.request, key_index)
    return (
        {}
        if not found or (len(body) > MAX_ENCRYPTION_CONTEXT_BYTES and is_encryption_context_too_long(found))
        else found
    )


def _get_keys_named_in_request(opened: RequestWithDecryptedKeys, code: str) -> tuple[VerifiedKeyRecord, ...]:
    """Return the KMS keys that the request specifies. Keys that a List operation merely returns are not included.

    The keys of a successful request are already verified. Those of a failed request are verified here, because a
    compromised front end could supply the records of other keys to put false entries into the audit trail.
    """
    if not code and opened.operation.effect != "reading":
        return opened.keys
    claims = opened.claims
    try:
        lookup = opened.operation.lookup(opened.request, AccountId(claims.account), claims.target_region)
        verify_records_match_request(lookup, opened.keys, opened.names)
    except errors.KeysteadError:
        return ()
    return opened.keys if isinstance(lookup, LookupOfRequiredKeys | LookupOfOptionalKeys | LookupOfOptionalKey) else ()
