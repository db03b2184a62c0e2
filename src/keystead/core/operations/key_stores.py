"""The six operations on custom key stores, and key store requests for the keys in them."""

from collections.abc import Callable

import msgspec

from keystead.core.keys.metadata import KeyMetadata
from keystead.core.keys.record import VerifiedKeyRecord
from keystead.core.operations.context import OperationContext, OperationResult
from keystead.core.operations.key_store_port import KeyStoreAction
from keystead.core.protocols.aws_json.extension import OPERATIONS as MODEL
from keystead.core.protocols.aws_json.model import Shape
from keystead.core.protocols.aws_json.rendering import encode_response_body
from keystead.core.protocols.key_store_requests import KeyStoreTask
from keystead.errors import FormatError


def build_request_to_key_store(
    metadata: KeyMetadata, task: KeyStoreTask, content: Callable[[], bytes] = bytes
) -> KeyStoreAction:
    """Build a request for the custom key store to use the key that backs this KMS key."""
    backing_key = metadata.external_backing_key
    if backing_key is None:
        raise FormatError("the key is not in a custom key store")
    return KeyStoreAction(
        task=task,
        account=metadata.account,
        store=backing_key.store,
        key=backing_key.key,
        resource=metadata.arn,
        content=content,
    )


def forward_to_key_store_service(
    context: OperationContext, request: Shape, _keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Forward the operation to the key store service; raises FormatError if the response is malformed."""
    action = KeyStoreAction(task="manage", account=context.account, content=lambda: encode_response_body(request))
    encoded = context.key_stores.get_response(context, action).content
    output = MODEL[context.claims.action].output
    try:
        response: Shape = msgspec.json.decode(encoded, type=output)
    except msgspec.DecodeError:
        raise FormatError("the key store service returned a malformed response") from None
    return OperationResult(response)


def is_key_store_connected(context: OperationContext, metadata: KeyMetadata) -> bool:
    """Whether the key's custom key store is connected; true if the key is not in a key store."""
    return (
        metadata.external_backing_key is None
        or context.key_stores.get_response(context, build_request_to_key_store(metadata, "look")).content != b""
    )
