"""The six operations on custom key stores, and key store requests for the keys in them."""

from collections.abc import Callable

import msgspec

from keystead.core.keys.metadata import KeyMetadata
from keystead.core.keys.record import OpenedKey
from keystead.core.operations.context import OperationContext, OperationResult
from keystead.core.operations.key_store_port import KeyStoreAction
from keystead.core.protocols.aws_json.extension import OPERATIONS as MODEL
from keystead.core.protocols.aws_json.model import Shape
from keystead.core.protocols.aws_json.rendering import encode
from keystead.core.protocols.key_store_requests import Task
from keystead.errors import FormatError


def key_request(metadata: KeyMetadata, task: Task, content: Callable[[], bytes] = bytes) -> KeyStoreAction:
    """Build a key store action on the backing key of a KMS key."""
    place = metadata.outer_store
    if place is None:
        raise FormatError("the key is not in a custom key store")
    return KeyStoreAction(
        task=task, account=metadata.account, store=place.store, key=place.key, resource=metadata.arn, content=content
    )


def manage_key_stores(context: OperationContext, request: Shape, _keys: tuple[OpenedKey, ...]) -> OperationResult:
    """Forward the operation to the key store service; raises FormatError if the response is malformed."""
    action = KeyStoreAction(task="manage", account=context.account, content=lambda: encode(request))
    written = context.key_stores.response_to(context, action).content
    output = MODEL[context.claims.action].output
    try:
        answer: Shape = msgspec.json.decode(written, type=output)
    except msgspec.DecodeError:
        raise FormatError("the key store service returned a malformed response") from None
    return OperationResult(answer)


def is_connected(context: OperationContext, metadata: KeyMetadata) -> bool:
    """Whether the key's custom key store is connected; true if the key is not in a key store."""
    return (
        metadata.outer_store is None
        or context.key_stores.response_to(context, key_request(metadata, "look")).content != b""
    )
