"""Batch operations: one request with many items, each of which has its own result (``spec/batches.md``)."""

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from typing import Any, Final, TypeAlias

import msgspec

from keystead.core.keys.record import Change, OpenedKey
from keystead.core.operations.context import KeyUse, OperationContext, OperationResult, changed_key
from keystead.core.operations.lifecycle.last_usage import with_last_use
from keystead.core.operations.lookup import EachKey, Keys, Token, Wanted
from keystead.core.operations.operation import LookupOf, Operation, permitted
from keystead.core.operations.preconditions import invalid, is_too_long, null_at
from keystead.core.operations.references import Reference, of_name
from keystead.core.protocols.aws_json import extension, shapes
from keystead.core.tokens.ciphertext_blob import HEADER, is_too_short
from keystead.errors import KeyStoreRequired, MaterialLost, ServiceError
from keystead.identifiers import AccountId, Region
from keystead.primitives.secret import wipe

MOST_KEYS: Final = 64
"""The number of different keys that one batch may name."""
NEARLY_DONE: Final = 1.5
"""A part may run this much longer if little of the batch is left, because starting another part also costs time."""
NO_KEY: Final = ""
"""The key id of an item for which neither the item nor the batch names a key."""
ItemRequest: TypeAlias = (
    shapes.EncryptRequest | shapes.DecryptRequest | shapes.GenerateDataKeyRequest | extension.ReKeyRequest
)
RequestsOf: TypeAlias = Callable[[Any, Iterable[Any]], Iterable[ItemRequest]]
"""Converts the items of a batch to individual requests."""


def encrypt_requests(
    batch: extension.EncryptBatchRequest, items: Iterable[extension.ItemToEncrypt]
) -> Iterator[shapes.EncryptRequest]:
    """Return an Encrypt request for each item."""
    common = of_name(batch.key_id or NO_KEY)
    for item in items:
        yield shapes.EncryptRequest(
            key_id=of_name(item.key_id) if item.key_id else common,
            plaintext=item.plaintext,
            encryption_context=item.encryption_context,
        )


def decrypt_requests(
    batch: extension.DecryptBatchRequest, items: Iterable[extension.ItemToDecrypt]
) -> Iterator[shapes.DecryptRequest]:
    """Return a Decrypt request for each item."""
    common = of_name(batch.key_id) if batch.key_id else None
    for item in items:
        yield shapes.DecryptRequest(
            key_id=of_name(item.key_id) if item.key_id else common,
            ciphertext_blob=item.ciphertext_blob,
            encryption_context=item.encryption_context,
        )


def data_key_requests(
    batch: extension.GenerateDataKeyBatchRequest, items: Iterable[extension.DataKeyToGenerate]
) -> Iterator[shapes.GenerateDataKeyRequest]:
    """Return a GenerateDataKey request for each item."""
    common = of_name(batch.key_id or NO_KEY)
    for item in items:
        yield shapes.GenerateDataKeyRequest(
            key_id=of_name(item.key_id) if item.key_id else common,
            encryption_context=item.encryption_context,
            key_spec=batch.key_spec,
            number_of_bytes=batch.number_of_bytes,
        )


def rekey_requests(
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


def want_each(operation: Operation, requests_of: RequestsOf) -> LookupOf:
    """Return a function that plans the lookup of all items' keys. An item with an invalid key id fails later, alone."""

    def lookup(batch: Any, account: AccountId, region: Region) -> EachKey:  # noqa: ANN401, one of the batches
        tokens: dict[Reference, Token] = {}
        different = {_names(item): item for item in batch.items}.values()
        for request in requests_of(batch, different):
            needed = _needed(operation, request, account, region)
            for want in () if isinstance(needed, ServiceError) else needed.wanted:
                if tokens.setdefault(want.reference, want.token) != want.token:
                    tokens[want.reference] = "all"
        if len(tokens) > MOST_KEYS:
            raise invalid(f"A batch can name at most {MOST_KEYS} keys")
        # The same for all, because a key may be named in two ways.
        token = next(iter(tokens.values())) if len(set(tokens.values())) == 1 else "all"
        return EachKey(tuple([Wanted(reference, token) for reference in tokens]))

    return lookup


def perform_batch(
    operation: Operation,
    requests_of: RequestsOf,
    context: OperationContext,
    batch: Any,  # noqa: ANN401, one of the batches
    keys: tuple[OpenedKey, ...],
) -> OperationResult:
    """Perform the operation for each item as if it were a separate request.

    A failed item does not affect the others.

    Stops after the current item when the time for this part has run out.
    """
    part, permitted_items = context.part, _PermittedItems(operation, context, keys)
    items = batch.items[part.begin :]
    results: list[_ItemResult] = []
    try:
        with context.vault.series():
            for item, request in zip(items, requests_of(batch, items), strict=True):
                results.append(permitted_items.perform(_names(item), request))
                left = len(items) - len(results)
                if left and part.is_over(1 if 2 * left > len(results) else NEARLY_DONE):
                    break
    except Exception:
        for secret in _secrets(results):
            wipe(secret)
        raise
    end = part.begin + len(results)
    successful = [(one.keys, one.result) for one in results if isinstance(one.result, OperationResult)]
    done = OperationResult(
        _answer(batch, items, results),
        permitted_items.created,
        secrets=tuple(_secrets(results)),
        uses=_uses(results),
        old_versions=tuple(dict.fromkeys([old for _, result in successful for old in result.old_versions])),
        is_unfinished=end < len(batch.items),
    )
    # By identity first: most items share the same tuple of keys, and comparing by value is slower.
    used = {key for found in {id(found): found for found, _ in successful}.values() for key in found}
    return with_last_use(operation.name, context, tuple([key for key in keys if key in used]), done)


class _ItemResult(msgspec.Struct, frozen=True, gc=False):
    """The outcome of one item of a batch."""

    keys: tuple[OpenedKey, ...]
    """Empty if a key does not exist."""
    encryption_context: Mapping[str, str] | None
    result: OperationResult | ServiceError


class _PermittedItems:
    """Runs the items of a batch, and caches their authorizations so that equivalent items are authorized only once."""

    def __init__(self, operation: Operation, context: OperationContext, keys: tuple[OpenedKey, ...]) -> None:
        self._operation = operation
        self._context = context
        self._keys = keys
        self._found: dict[Reference, OpenedKey | None] = {}
        self._permitted: dict[Hashable, tuple[tuple[OpenedKey, ...], Callable[[Any], OperationResult]]] = {}
        """The keys and the handler of authorized items, indexed by everything that the authorization depends on."""
        self.created: Change | None = None
        """The change that created a key for an item. The other items use that key."""

    def perform(self, names: Hashable, request: ItemRequest) -> _ItemResult:
        """Perform the operation for one item; ``names`` is the result of ``_get_key_selector`` for it."""
        members = request.encryption_context
        access = names, tuple(members.items()) if members else None
        keys, handle = self._permitted.get(access) or (self._needed_keys(request), None)
        if isinstance(keys, ServiceError):
            return _ItemResult((), members, keys)
        try:
            if handle is None:
                handle = self._handler(request, keys)
                self._permitted[access] = keys, handle
            result = handle(request)
        except ServiceError as error:
            return _ItemResult(keys, members, error)
        except MaterialLost as error:
            lost = ServiceError("KMSInvalidStateException", str(error))
            return _ItemResult(keys, members, lost)
        except KeyStoreRequired:
            unsupported = ServiceError(
                "UnsupportedOperationException", "Keys in custom key stores do not support batches."
            )
            return _ItemResult(keys, members, unsupported)
        if result.change is not None:
            keys = (*keys, self._add(result.change))
        return _ItemResult(keys, members, result)

    def _handler(self, request: ItemRequest, keys: tuple[OpenedKey, ...]) -> Callable[[Any], OperationResult]:
        """Authorize an item, and return the handler for all items with the same keys and encryption context."""
        operation = self._operation
        context = permitted(operation, self._context, request, keys)
        if operation.repeated is not None:
            return operation.repeated(context, request, keys)
        return lambda item: operation.handler(context, item, keys)

    def _needed_keys(self, request: ItemRequest) -> tuple[OpenedKey, ...] | ServiceError:
        """Return the keys that an item needs, or the item's error if one of them does not exist."""
        context = self._context
        needed = _needed(self._operation, request, context.account, context.region)
        if isinstance(needed, ServiceError):
            return needed
        keys = []
        for place, want in enumerate(needed.wanted):
            key = self._find(want.reference)
            if key is not None:
                keys.append(key)
            elif isinstance(needed, Keys):
                return self._operation.not_found_error(request, context.claims, place, want.reference)
        return tuple(keys)

    def _find(self, reference: Reference) -> OpenedKey | None:
        if reference not in self._found:
            self._found[reference] = next((key for key in self._keys if reference.names(key)), None)
        return self._found[reference]

    def _add(self, change: Change) -> OpenedKey:
        """Add the key that an item created, and return it. A batch creates at most one key."""
        key = changed_key(self._context, change)
        self.created, self._keys = change, (*self._keys, key)
        self._found.clear()
        self._permitted.clear()
        return key


def _names(item: Any) -> Hashable:  # noqa: ANN401, an item of any batch
    """Return a hashable value that is equal for the items of a batch that need the same keys."""
    named, ciphertext = getattr(item, "key_id", None), getattr(item, "ciphertext_blob", None)
    return named if ciphertext is None else (named, ciphertext[:HEADER], is_too_short(ciphertext))


def _needed(
    operation: Operation, request: ItemRequest, account: AccountId, region: Region
) -> Keys | EachKey | ServiceError:
    """Return the lookup of an item, or the error if it names no key."""
    if getattr(request, "key_id", None) == NO_KEY:
        return null_at("keyId")
    try:
        lookup = operation.lookup(request, account, region)
    except ServiceError as error:
        return error
    return lookup if isinstance(lookup, Keys | EachKey) else Keys()


def _secrets(results: Iterable[_ItemResult]) -> Iterator[bytearray]:
    for one in results:
        if isinstance(one.result, OperationResult):
            yield from one.result.secrets


def _answer(batch: Any, items: Iterable[Any], results: Iterable[_ItemResult]) -> extension.BatchResponse:  # noqa: ANN401, as above
    """Build the response. An item that did not use the batch's KeyId gets the ARN of its own key."""
    common: tuple[OpenedKey, ...] = ()
    shown = []
    names_common = getattr(batch, "key_id", None) or getattr(batch, "new_key_id", None)
    for item, one in zip(items, results, strict=False):  # the part may have ended
        result = one.result
        if isinstance(result, ServiceError):
            shown.append(extension.BatchItemResult(error_code=result.code, error_message=result.message))
            continue
        is_common = names_common is not None and getattr(item, "key_id", None) is None
        common = one.keys if is_common else common
        shown.append(
            extension.BatchItemResult(
                key_id=None if is_common else one.keys[-1].metadata.arn,
                plaintext=getattr(result.answer, "plaintext", None),
                ciphertext_blob=getattr(result.answer, "ciphertext_blob", None),
            )
        )
    return extension.BatchResponse(key_id=common[-1].metadata.arn if common else None, items=shown)


def _uses(results: Iterable[_ItemResult]) -> tuple[KeyUse, ...]:
    """Return the audit information, with one entry for each group of items that used the same keys."""
    by_keys: defaultdict[tuple[OpenedKey, ...], list[_ItemResult]] = defaultdict(list)
    latest: tuple[OpenedKey, ...] | None = None
    same: list[_ItemResult] = []
    for one in results:
        if one.keys is not latest:  # comparing keys takes longer
            latest, same = one.keys, by_keys[one.keys]
        same.append(one)
    return tuple([KeyUse(keys, tuple(map(_recorded, found)), _failures(found)) for keys, found in by_keys.items()])


def _recorded(item: _ItemResult) -> Mapping[str, str]:
    """Return the encryption context to audit for an item; empty if the item was rejected because it was too long."""
    members = item.encryption_context or {}
    return {} if isinstance(item.result, ServiceError) and is_too_long(members) else members


def _failures(results: Iterable[_ItemResult]) -> str:
    """Return the codes of failed items with their numbers, such as ``AccessDeniedException (items 2, 7)``."""
    numbers = defaultdict(list)
    for number, one in enumerate(results, 1):
        if isinstance(one.result, ServiceError):
            numbers[one.result.code].append(str(number))
    return "; ".join(f"{code} (items {', '.join(failed)})" for code, failed in numbers.items())
