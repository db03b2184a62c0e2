"""Builds KMIP requests and reads responses, for tests that need exact control over a message."""

from typing import NamedTuple

from keystead.core.kmip import ttlv
from keystead.core.kmip.attributes import RULE_BY_ATTRIBUTE_NAME, Attribute, build_name_attribute
from keystead.core.kmip.constants import Algorithm, KeyFormat, ObjectType, Operation, Tag
from keystead.core.kmip.key_blocks import KeyBlock
from keystead.core.kmip.messages import V1_4, Version
from keystead.core.kmip.ttlv import Item

PASSWORD = KeyBlock(ObjectType.SECRET_DATA, KeyFormat.OPAQUE, secret_type=1)
AES_256 = KeyBlock(ObjectType.SYMMETRIC_KEY, KeyFormat.RAW, Algorithm.AES, 256)


class Result(NamedTuple):
    """One batch item of a response. ``reason`` is None if the operation succeeded."""

    reason: int | None
    message: str
    payload: Item | None
    item_id: bytes | None


def make_attribute(name, value, index=0):
    """Return an Attribute structure. A custom attribute's value is text."""
    if name not in RULE_BY_ATTRIBUTE_NAME:
        return Attribute(name, ttlv.build_text_item(Tag.ATTRIBUTE_VALUE, value), index).to_item()
    standard = build_name_attribute(value) if name == "Name" else Attribute.of(name, value)
    return Attribute(name, standard.value, index).to_item()


def make_unique_identifier(identifier):
    return ttlv.build_text_item(Tag.UNIQUE_IDENTIFIER, identifier)


def make_attribute_names(*names):
    return [ttlv.build_text_item(Tag.ATTRIBUTE_NAME, name) for name in names]


def make_batch_item(number, *fields, item_id=None):
    """Return a batch item."""
    return ttlv.build_structure_item(
        Tag.BATCH_ITEM,
        ttlv.build_enumeration_item(Tag.OPERATION, number),
        item_id and ttlv.build_byte_string_item(Tag.UNIQUE_BATCH_ITEM_ID, item_id),
        ttlv.build_structure_item(Tag.REQUEST_PAYLOAD, *fields),
    )


def make_create_item(*attributes, bits=256, algorithm=Algorithm.AES, item_id=None):
    key = make_attribute("Cryptographic Algorithm", algorithm), make_attribute("Cryptographic Length", bits)
    return make_batch_item(
        Operation.CREATE,
        ttlv.build_enumeration_item(Tag.OBJECT_TYPE, ObjectType.SYMMETRIC_KEY),
        ttlv.build_structure_item(Tag.TEMPLATE_ATTRIBUTE, *key, *attributes),
        item_id=item_id,
    )


def make_create_key_pair_item(*public_attributes, bits=2048):
    key = make_attribute("Cryptographic Algorithm", Algorithm.RSA), make_attribute("Cryptographic Length", bits)
    return make_batch_item(
        Operation.CREATE_KEY_PAIR,
        ttlv.build_structure_item(Tag.COMMON_TEMPLATE_ATTRIBUTE, *key),
        ttlv.build_structure_item(Tag.PUBLIC_KEY_TEMPLATE_ATTRIBUTE, *public_attributes),
    )


def make_register_item(block, material, *attributes):
    return make_batch_item(
        Operation.REGISTER,
        ttlv.build_enumeration_item(Tag.OBJECT_TYPE, block.object_type),
        ttlv.build_structure_item(Tag.TEMPLATE_ATTRIBUTE, *attributes),
        block.to_item(material),
    )


def make_revoke_item(*identifier, code=6):
    reason = ttlv.build_structure_item(
        Tag.REVOCATION_REASON, ttlv.build_enumeration_item(Tag.REVOCATION_REASON_CODE, code)
    )
    return make_batch_item(Operation.REVOKE, *map(make_unique_identifier, identifier), reason)


def make_cipher_parameters(mode, padding=None, *others):
    method = padding and ttlv.build_enumeration_item(Tag.PADDING_METHOD, padding)
    return ttlv.build_structure_item(
        Tag.CRYPTOGRAPHIC_PARAMETERS, ttlv.build_enumeration_item(Tag.BLOCK_CIPHER_MODE, mode), method, *others
    )


def encode_request(*items, version=V1_4, header=()):
    count = ttlv.build_integer_item(Tag.BATCH_COUNT, len(items))
    request_header = ttlv.build_structure_item(Tag.REQUEST_HEADER, version.to_item(), *header, count)
    return ttlv.encode(ttlv.build_structure_item(Tag.REQUEST_MESSAGE, request_header, *items))


def decode_response(data):
    """Return a response's version and results."""
    message = ttlv.decode(data)
    header, items = message.require(Tag.RESPONSE_HEADER), message.find_all(Tag.BATCH_ITEM)
    assert (message.tag, header.require(Tag.BATCH_COUNT).as_integer()) == (Tag.RESPONSE_MESSAGE, len(items))
    results = []
    for item in items:
        values = {field.tag: field.value for field in item.fields}
        assert values[Tag.RESULT_STATUS] == (Tag.RESULT_REASON in values)
        reason, text = values.get(Tag.RESULT_REASON), values.get(Tag.RESULT_MESSAGE, "")
        results.append(Result(reason, text, item.find(Tag.RESPONSE_PAYLOAD), values.get(Tag.UNIQUE_BATCH_ITEM_ID)))
    return Version.from_item(header.require(Tag.PROTOCOL_VERSION)), results


def read_identifiers(payload):
    return [field.as_text() for field in payload.find_all(Tag.UNIQUE_IDENTIFIER)]


def read_material(payload):
    """Return the key material in a response to Get."""
    return payload.fields[-1].require(Tag.KEY_BLOCK).require(Tag.KEY_VALUE).require(Tag.KEY_MATERIAL).as_bytes()


def read_attributes(payload):
    """Return the value of each attribute's last instance."""
    return {found.name: found.value.value for found in map(Attribute.from_item, payload.find_all(Tag.ATTRIBUTE))}
