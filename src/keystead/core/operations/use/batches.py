"""Batch operations: one request with many items, each of which has its own result (``spec/batches.md``)."""

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from typing import Any, Final, TypeAlias

import msgspec

from keystead.core.keys.record import KeyTransaction, VerifiedKeyRecord
from keystead.core.operations.context import (
    AuditDataForBatchItems,
    OperationContext,
    OperationResult,
    build_record_after_change,
)
from keystead.core.operations.lifecycle.last_usage import record_last_use
from keystead.core.operations.lookup import KeyLookup, LookupOfOptionalKeys, LookupOfRequiredKeys, TokenSelector
from keystead.core.operations.operation import LookupPlanner, Operation, authorize_request
from keystead.core.operations.preconditions import (
    build_missing_member_error,
    build_validation_error,
    is_encryption_context_too_long,
)
from keystead.core.operations.references import KeyReference, expand_key_name
from keystead.core.protocols.aws_json import extension, shapes
from keystead.core.tokens.ciphertext_blob import HEADER_BYTES, is_too_short
from keystead.errors import KeyStoreRequired, MaterialLost, ServiceError
from keystead.identifiers import AccountId, Region
from keystead.primitives.secret import wipe

MAX_BATCH_KEYS: Final = 64
"""The number of different keys that one batch may name."""
TIME_LIMIT_MULTIPLIER_NEAR_END_OF_BATCH: Final = 1.5
"""A module runs a batch in time slices. A slice may run this many times longer if few items are left, because starting
another slice also costs time.
"""
PLACEHOLDER_FOR_OMITTED_KEY_ID: Final = ""
"""The key id of an item for which neither the item nor the batch names a key."""
ItemRequest: TypeAlias = (
    shapes.EncryptRequest | shapes.DecryptRequest | shapes.GenerateDataKeyRequest | extension.ReKeyRequest
)
ItemRequestBuilder: TypeAlias = Callable[[Any, Iterable[Any]], Iterable[ItemRequest]]
"""Converts the items of a batch to individual requests."""


def build_encrypt_requests(
    batch: extension.EncryptBatchRequest, items: Iterable[extension.ItemToEncrypt]
) -> Iterator[shapes.EncryptRequest]:
    """Return an Encrypt request for each item."""
    common = expand_key_name(batch.key_id or PLACEHOLDER_FOR_OMITTED_KEY_ID)
    for item in items:
        yield shapes.EncryptRequest(
            key_id=expand_key_name(item.key_id) if item.key_id else common,
            plaintext=item.plaintext,
            encryption_context=item.encryption_context,
        )


def build_decrypt_requests(
    batch: extension.DecryptBatchRequest, items: Iterable[extension.ItemToDecrypt]
) -> Iterator[shapes.DecryptRequest]:
    """Return a Decrypt request for each item."""
    common = expand_key_name(batch.key_id) if batch.key_id else None
    for item in items:
        yield shapes.DecryptRequest(
            key_id=expand_key_name(item.key_id) if item.key_id else common,
            ciphertext_blob=item.ciphertext_blob,
            encryption_context=item.encryption_context,
        )


def build_data_key_requests(
    batch: extension.GenerateDataKeyBatchRequest, items: Iterable[extension.DataKeyToGenerate]
) -> Iterator[shapes.GenerateDataKeyRequest]:
    """Return a GenerateDataKey request for each item."""
    common = expand_key_name(batch.key_id or PLACEHOLDER_FOR_OMITTED_KEY_ID)
    for item in items:
        yield shapes.GenerateDataKeyRequest(
            key_id=expand_key_name(item.key_id) if item.key_id else common,
            encryption_context=item.encryption_context,
            key_spec=batch.key_spec,
            number_of_bytes=batch.number_of_bytes,
        )


def build_rekey_requests(
    batch: extension.ReKeyBatchRequest, items: Iterable[extension.ItemToReKey]
) -> Iterator[extension.ReKeyRequest]:
    """Return a ReKey request for each item."""
    for item in items:
        yield extension.ReKeyRequest(
            ciphertext_blob=item.ciphertext_blob,
            encryption_context=item.encryption_context,
            old_key_id=batch.old_key_id,
            new_key_id=batch.new_key_id,
        )


def make_key_selector_for_batch(operation: Operation, build_requests: ItemRequestBuilder) -> LookupPlanner:
    """Return a function that lists the keys to load for a batch.

    The function skips invalid key IDs. Each of those fails only its own item, when the batch runs.
    """

    def lookup(batch: Any, account: AccountId, region: Region) -> LookupOfOptionalKeys:  # noqa: ANN401, one of the batches
        tokens: dict[KeyReference, TokenSelector] = {}
        different = {_get_key_selector(item): item for item in batch.items}.values()
        for request in build_requests(batch, different):
            needed = _identify_keys_needed_by_item(operation, request, account, region)
            for key_lookup in () if isinstance(needed, ServiceError) else needed.lookups:
                if tokens.setdefault(key_lookup.reference, key_lookup.token) != key_lookup.token:
                    tokens[key_lookup.reference] = "all"
        if len(tokens) > MAX_BATCH_KEYS:
            raise build_validation_error(f"A batch can name at most {MAX_BATCH_KEYS} keys")
        # Request the same key versions for every reference, because two references may name the same key.
        token = next(iter(tokens.values())) if len(set(tokens.values())) == 1 else "all"
        return LookupOfOptionalKeys(tuple([KeyLookup(reference, token) for reference in tokens]))

    return lookup


def perform_batch(
    operation: Operation,
    build_requests: ItemRequestBuilder,
    context: OperationContext,
    batch: Any,  # noqa: ANN401, one of the batches
    keys: tuple[VerifiedKeyRecord, ...],
) -> OperationResult:
    """Perform the operation for each item as if it were a separate request.

    A failed item does not affect the others.

    Stops after the current item when the batch's current time slice has run out.
    """
    part, permitted_items = context.part, _BatchRunner(operation, context, keys)
    items = batch.items[part.begin :]
    results: list[_ItemResult] = []
    try:
        with context.vault.cache_derived_keys_during_batch():
            for item, request in zip(items, build_requests(batch, items), strict=True):
                results.append(permitted_items.perform(_get_key_selector(item), request))
                remaining = len(items) - len(results)
                if remaining and part.is_over(
                    1 if 2 * remaining > len(results) else TIME_LIMIT_MULTIPLIER_NEAR_END_OF_BATCH
                ):
                    break
    except Exception:
        for secret in _iter_secrets(results):
            wipe(secret)
        raise
    end = part.begin + len(results)
    successful = [
        (item_result.keys, item_result.result)
        for item_result in results
        if isinstance(item_result.result, OperationResult)
    ]
    batch_result = OperationResult(
        _build_batch_response(batch, items, results),
        permitted_items.created,
        secrets=tuple(_iter_secrets(results)),
        uses=_group_audit_data_by_keys(results),
        old_versions=tuple(dict.fromkeys([old for _, result in successful for old in result.old_versions])),
        is_unfinished=end < len(batch.items),
    )
    # By identity first: most items share the same tuple of keys, and comparing by value is slower.
    used = {key for found in {id(found): found for found, _ in successful}.values() for key in found}
    return record_last_use(operation.name, context, tuple([key for key in keys if key in used]), batch_result)


class _ItemResult(msgspec.Struct, frozen=True, gc=False):
    """The outcome of one item of a batch."""

    keys: tuple[VerifiedKeyRecord, ...]
    """Empty if a key does not exist."""
    encryption_context: Mapping[str, str] | None
    result: OperationResult | ServiceError


class _BatchRunner:
    """Runs the items of a batch, and caches their authorizations so that equivalent items are authorized only once."""

    def __init__(self, operation: Operation, context: OperationContext, keys: tuple[VerifiedKeyRecord, ...]) -> None:
        self._operation = operation
        self._context = context
        self._keys = keys
        self._found: dict[KeyReference, VerifiedKeyRecord | None] = {}
        self._permitted: dict[Hashable, tuple[tuple[VerifiedKeyRecord, ...], Callable[[Any], OperationResult]]] = {}
        """The keys and the handler of authorized items, indexed by everything that the authorization depends on."""
        self.created: KeyTransaction | None = None
        """The change that created a key for an item. The other items use that key."""

    def perform(self, names: Hashable, request: ItemRequest) -> _ItemResult:
        """Perform the operation for one item of the batch.

        ``names`` identifies the keys that the item needs. Items with equal ``names`` and the same encryption context
        are authorized only once.
        """
        encryption_context = request.encryption_context
        access = names, tuple(encryption_context.items()) if encryption_context else None
        keys, handle = self._permitted.get(access) or (self._resolve_keys(request), None)
        if isinstance(keys, ServiceError):
            return _ItemResult((), encryption_context, keys)
        try:
            if handle is None:
                handle = self._authorize_item(request, keys)
                self._permitted[access] = keys, handle
            result = handle(request)
        except ServiceError as error:
            return _ItemResult(keys, encryption_context, error)
        except MaterialLost as error:
            lost = ServiceError("KMSInvalidStateException", str(error))
            return _ItemResult(keys, encryption_context, lost)
        except KeyStoreRequired:
            unsupported = ServiceError(
                "UnsupportedOperationException", "Keys in custom key stores do not support batches."
            )
            return _ItemResult(keys, encryption_context, unsupported)
        if result.change is not None:
            keys = (*keys, self._add_created_key(result.change))
        return _ItemResult(keys, encryption_context, result)

    def _authorize_item(
        self, request: ItemRequest, keys: tuple[VerifiedKeyRecord, ...]
    ) -> Callable[[Any], OperationResult]:
        """Authorize an item, and return the handler for all items with the same keys and encryption context."""
        operation = self._operation
        context = authorize_request(operation, self._context, request, keys)
        if operation.repeated is not None:
            return operation.repeated(context, request, keys)
        return lambda item: operation.handler(context, item, keys)

    def _resolve_keys(self, request: ItemRequest) -> tuple[VerifiedKeyRecord, ...] | ServiceError:
        """Return the keys that an item needs, or the item's error if one of them does not exist."""
        context = self._context
        needed = _identify_keys_needed_by_item(self._operation, request, context.account, context.region)
        if isinstance(needed, ServiceError):
            return needed
        keys = []
        for key_index, key_lookup in enumerate(needed.lookups):
            key = self._find_key(key_lookup.reference)
            if key is not None:
                keys.append(key)
            elif isinstance(needed, LookupOfRequiredKeys):
                return self._operation.build_not_found_error(request, context.claims, key_index, key_lookup.reference)
        return tuple(keys)

    def _find_key(self, reference: KeyReference) -> VerifiedKeyRecord | None:
        if reference not in self._found:
            self._found[reference] = next((key for key in self._keys if reference.refers_to(key)), None)
        return self._found[reference]

    def _add_created_key(self, change: KeyTransaction) -> VerifiedKeyRecord:
        """Return the key that an item has created, and make it available to the batch's later items.

        A batch creates at most one key.
        """
        key = build_record_after_change(self._context, change)
        self.created, self._keys = change, (*self._keys, key)
        self._found.clear()
        self._permitted.clear()
        return key


def _get_key_selector(item: Any) -> Hashable:  # noqa: ANN401, an item of any batch
    """Return a hashable value for grouping batch items. Items with equal values need the same KMS keys."""
    named, ciphertext = getattr(item, "key_id", None), getattr(item, "ciphertext_blob", None)
    return named if ciphertext is None else (named, ciphertext[:HEADER_BYTES], is_too_short(ciphertext))


def _identify_keys_needed_by_item(
    operation: Operation, request: ItemRequest, account: AccountId, region: Region
) -> LookupOfRequiredKeys | LookupOfOptionalKeys | ServiceError:
    """Return which keys to load for one item of a batch, or the item's error if it specifies no valid key."""
    if getattr(request, "key_id", None) == PLACEHOLDER_FOR_OMITTED_KEY_ID:
        return build_missing_member_error("keyId")
    try:
        lookup = operation.lookup(request, account, region)
    except ServiceError as error:
        return error
    return lookup if isinstance(lookup, LookupOfRequiredKeys | LookupOfOptionalKeys) else LookupOfRequiredKeys()


def _iter_secrets(results: Iterable[_ItemResult]) -> Iterator[bytearray]:
    for item_result in results:
        if isinstance(item_result.result, OperationResult):
            yield from item_result.result.secrets


def _build_batch_response(batch: Any, items: Iterable[Any], results: Iterable[_ItemResult]) -> extension.BatchResponse:  # noqa: ANN401, as above
    """Build the response. An item that did not use the batch's KeyId gets the ARN of its own key."""
    common: tuple[VerifiedKeyRecord, ...] = ()
    entries = []
    batch_key_id = getattr(batch, "key_id", None) or getattr(batch, "new_key_id", None)
    for item, item_result in zip(items, results, strict=False):  # the batch may have stopped early
        result = item_result.result
        if isinstance(result, ServiceError):
            entries.append(extension.BatchItemResult(error_code=result.code, error_message=result.message))
            continue
        is_common = batch_key_id is not None and getattr(item, "key_id", None) is None
        common = item_result.keys if is_common else common
        entries.append(
            extension.BatchItemResult(
                key_id=None if is_common else item_result.keys[-1].metadata.arn,
                plaintext=getattr(result.response, "plaintext", None),
                ciphertext_blob=getattr(result.response, "ciphertext_blob", None),
            )
        )
    return extension.BatchResponse(key_id=common[-1].metadata.arn if common else None, items=entries)


def _group_audit_data_by_keys(results: Iterable[_ItemResult]) -> tuple[AuditDataForBatchItems, ...]:
    """Group batch items by the KMS keys that they used, and return each group's data for the audit trail."""
    by_keys: defaultdict[tuple[VerifiedKeyRecord, ...], list[_ItemResult]] = defaultdict(list)
    latest: tuple[VerifiedKeyRecord, ...] | None = None
    same: list[_ItemResult] = []
    for item_result in results:
        if item_result.keys is not latest:  # comparing keys takes longer
            latest, same = item_result.keys, by_keys[item_result.keys]
        same.append(item_result)
    return tuple(
        [
            AuditDataForBatchItems(keys, tuple(map(_get_encryption_context_for_audit, found)), _format_failures(found))
            for keys, found in by_keys.items()
        ]
    )


def _get_encryption_context_for_audit(item: _ItemResult) -> Mapping[str, str]:
    """Return the encryption context to record in the audit trail for a batch item.

    The result is empty if the item failed and its encryption context exceeds the size limit.
    """
    encryption_context = item.encryption_context or {}
    return (
        {}
        if isinstance(item.result, ServiceError) and is_encryption_context_too_long(encryption_context)
        else encryption_context
    )


def _format_failures(results: Iterable[_ItemResult]) -> str:
    """Return the codes of failed items with their numbers, such as ``AccessDeniedException (items 2, 7)``."""
    numbers = defaultdict(list)
    for number, item_result in enumerate(results, 1):
        if isinstance(item_result.result, ServiceError):
            numbers[item_result.result.code].append(str(number))
    return "; ".join(f"{code} (items {', '.join(failed)})" for code, failed in numbers.items())
