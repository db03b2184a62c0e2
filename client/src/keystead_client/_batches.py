"""Divides values into batches that the service accepts, and encodes them (``spec/batches.md``)."""

import json
from base64 import b64decode, b64encode
from collections.abc import Iterator, Mapping
from http import HTTPStatus
from typing import Any, Final, NamedTuple

from keystead_client._clients import Client

MAX_ITEMS: Final = 1000
MAX_KEYS: Final = 64
MAX_BODY_BYTES: Final = 1_000_000
_BLOB_MEMBERS: Final = ("Plaintext", "CiphertextBlob")
_JSON_BYTES_PER_ITEM: Final = 80
_MAX_JSON_BYTES_PER_CHARACTER: Final = 12
"""A character outside the Basic Multilingual Plane takes two escapes. This also covers a pair's punctuation."""


class Value(NamedTuple):
    """A plaintext or a ciphertext, with the alias of its tenant's key and its whole encryption context."""

    tenant: str
    alias: str
    content: bytes
    context: dict[str, str]


def split_into_batches(values: Mapping[int, Value]) -> Iterator[list[int]]:
    """Yield the positions of each batch. A tenant's values stay together, so that few batches are needed."""
    batch: list[int] = []
    aliases: set[str] = set()
    size = 0
    for position in sorted(values, key=lambda position: values[position].alias):
        value = values[position]
        added = _estimate_json_bytes(value)
        has_too_many_keys = len(aliases) == MAX_KEYS and value.alias not in aliases
        if batch and (len(batch) == MAX_ITEMS or has_too_many_keys or size + added > MAX_BODY_BYTES):
            yield batch
            batch, aliases, size = [], set(), 0
        batch.append(position)
        aliases.add(value.alias)
        size += added
    if batch:
        yield batch


def _estimate_json_bytes(value: Value) -> int:
    characters = sum([len(name) + len(text) + 1 for name, text in value.context.items()])
    encoded = 4 * (len(value.content) // 3 + 1)
    return _JSON_BYTES_PER_ITEM + len(value.alias) + encoded + _MAX_JSON_BYTES_PER_CHARACTER * characters


def speed_up_batches(client: Client) -> None:
    """Convert the items of batches directly. botocore walks the model for each member, which takes much longer."""
    for operation in ("EncryptBatch", "DecryptBatch"):
        client.meta.events.register(f"before-parameter-build.keystead.{operation}", _set_items_aside)
        client.meta.events.register(f"before-call.keystead.{operation}", _encode_items)
        client.meta.events.register(f"before-parse.keystead.{operation}", _decode_items)


def _set_items_aside(params: dict[str, Any], context: dict[str, Any], **_: object) -> None:
    context["keystead_items"] = params.pop("Items")


def _encode_items(params: dict[str, Any], context: dict[str, Any], **_: object) -> None:
    body = {"Items": context.pop("keystead_items")}
    params["body"] = json.dumps(body, default=lambda blob: b64encode(blob).decode()).encode()


def _decode_items(response_dict: dict[str, Any], customized_response_dict: dict[str, Any], **_: object) -> None:
    if response_dict["status_code"] != HTTPStatus.OK:
        return
    items = json.loads(response_dict["body"])["Items"]
    for item in items:
        for member in _BLOB_MEMBERS:
            if member in item:
                item[member] = b64decode(item[member])
    response_dict["body"], customized_response_dict["Items"] = b"{}", items
