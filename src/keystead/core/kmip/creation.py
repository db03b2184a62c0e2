"""Reads Create, CreateKeyPair and Register into the descriptions of new objects (sections 4.1 to 4.3).

All functions raise KmipError for an invalid or unsupported request.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec import structs

from keystead.core.kmip import attributes as names
from keystead.core.kmip import ttlv
from keystead.core.kmip.attributes import (
    Attribute,
    AttributeMutability,
    assign_attribute_index,
    find_value,
    get_rule,
    replace_values,
)
from keystead.core.kmip.constants import Algorithm, CryptographicUsageMask, KeyFormat, ObjectType, Reason, State, Tag
from keystead.core.kmip.key_blocks import TAG_BY_OBJECT_TYPE, KeyBlock
from keystead.core.kmip.objects import ObjectMetadata
from keystead.core.kmip.ttlv import Item
from keystead.errors import KmipError

MAX_KEY_MATERIAL_BYTES: Final = 8_192
KEY_LENGTHS_BITS: Final = {Algorithm.AES: (128, 192, 256), Algorithm.RSA: (2048, 3072, 4096)}
"""The keys that Keystead generates."""
_UNSPECIFIED_RNG_ALGORITHM: Final = 1
_IGNORED_ATTRIBUTES: Final = ("Fresh",)
"""A client may state this for a new object, but it only affects searches by Object Group Member, which are rejected."""


def parse_create_request(payload: Item, now: int) -> ObjectMetadata:
    """Parse a Create request, and return the metadata of the AES key to generate."""
    payload.reject_other_fields((Tag.OBJECT_TYPE, Tag.TEMPLATE_ATTRIBUTE))
    if payload.require(Tag.OBJECT_TYPE).as_enumeration() != ObjectType.SYMMETRIC_KEY:
        raise KmipError(
            Reason.INVALID_FIELD, "The Create operation supports only symmetric keys. Use CreateKeyPair or Register."
        )
    attributes = _read_template(payload.require(Tag.TEMPLATE_ATTRIBUTE))
    return _build_generated_key_metadata(ObjectType.SYMMETRIC_KEY, attributes, now)


def parse_create_key_pair_request(payload: Item, now: int) -> tuple[ObjectMetadata, ObjectMetadata]:
    """Parse a CreateKeyPair request, and return the metadata for both halves of the new RSA key pair, private first."""
    tags = (Tag.COMMON_TEMPLATE_ATTRIBUTE, Tag.PRIVATE_KEY_TEMPLATE_ATTRIBUTE, Tag.PUBLIC_KEY_TEMPLATE_ATTRIBUTE)
    payload.reject_other_fields(tags)
    common, private, public = (_read_template(payload.find(tag)) for tag in tags)
    if find_value([*common, *private, *public], names.LINK) is not None:
        raise KmipError(
            Reason.INVALID_FIELD,
            "CreateKeyPair sets the Link attribute itself. Add other links afterwards with AddAttribute.",
        )
    pair = (
        _build_generated_key_metadata(ObjectType.PRIVATE_KEY, _merge_templates(common, private), now),
        _build_generated_key_metadata(ObjectType.PUBLIC_KEY, _merge_templates(common, public), now),
    )
    if pair[0].block.length != pair[1].block.length:
        raise KmipError(Reason.INVALID_FIELD, "Both halves of a key pair must have the same Cryptographic Length.")
    return pair


def parse_register_request(payload: Item) -> tuple[ObjectMetadata, bytes]:
    """Parse a Register request, and return the metadata and the key material or secret of the object to store."""
    block, material, embedded = read_registered_object(payload, Tag.TEMPLATE_ATTRIBUTE)
    attributes = _merge_templates(_read_attributes(embedded), _read_template(payload.find(Tag.TEMPLATE_ATTRIBUTE)))
    return describe_registered_object(block, material, attributes), material


def read_registered_object(payload: Item, attributes_field: Tag) -> tuple[KeyBlock, bytes, list[Item]]:
    """Return the key block of a Register request, its material, and the attributes inside its Key Value."""
    number = payload.require(Tag.OBJECT_TYPE).as_enumeration()
    if number not in TAG_BY_OBJECT_TYPE:
        problem = f"The object type {number} is not supported. Register AES keys, RSA keys or secret data."
        raise KmipError(Reason.FEATURE_NOT_SUPPORTED, problem)
    tag = TAG_BY_OBJECT_TYPE[ObjectType(number)]
    item = payload.require(tag)
    payload.reject_other_fields((Tag.OBJECT_TYPE, attributes_field, tag))
    block, key_value = KeyBlock.from_item(item), item.require(Tag.KEY_BLOCK).require(Tag.KEY_VALUE)
    material = key_value.require(Tag.KEY_MATERIAL).as_bytes()
    if not 1 <= len(material) <= MAX_KEY_MATERIAL_BYTES:
        raise KmipError(
            Reason.INVALID_FIELD,
            f"The Key Material must have 1 to {MAX_KEY_MATERIAL_BYTES} bytes, not {len(material)}.",
        )
    return block, material, key_value.find_all(Tag.ATTRIBUTE)


def describe_registered_object(block: KeyBlock, material: bytes, attributes: Sequence[Attribute]) -> ObjectMetadata:
    """Return the metadata of an object to register, after checking its material against its algorithm and length."""
    stated = {names.CRYPTOGRAPHIC_ALGORITHM: block.algorithm, names.CRYPTOGRAPHIC_LENGTH: block.length}
    attributes = replace_values(attributes, *[Attribute.of(name, value) for name, value in stated.items() if value])
    if block.object_type is not ObjectType.SECRET_DATA:
        block = _set_algorithm_and_length(block, attributes)
        _check_key_material(block, material)
    return ObjectMetadata(block, attributes)


def encode_new_aes_key_metadata(name: str, bits: int, now_seconds: int) -> bytes:
    """Return the encoded KMIP metadata for a new AES key with this name, in the Active state.

    This is for keys that an administrator creates on behalf of a KMIP client.
    """
    attributes = (
        names.build_name_attribute(name),
        Attribute.of(names.CRYPTOGRAPHIC_ALGORITHM, Algorithm.AES),
        Attribute.of(names.CRYPTOGRAPHIC_LENGTH, bits),
        Attribute.of(names.USAGE_MASK, CryptographicUsageMask.ENCRYPT | CryptographicUsageMask.DECRYPT),
        Attribute.of(names.STATE, State.ACTIVE),
        Attribute.of(names.ACTIVATION_DATE, now_seconds),
    )
    return _build_generated_key_metadata(ObjectType.SYMMETRIC_KEY, attributes, now_seconds).encode()


def _read_template(template: Item | None) -> tuple[Attribute, ...]:
    if template is None:
        return ()
    template.reject_other_fields((Tag.ATTRIBUTE,))  # a Name field would refer to an unsupported Template object
    return _read_attributes(template.fields)


def _read_attributes(items: Iterable[Item]) -> tuple[Attribute, ...]:
    attributes = [
        Attribute.from_item(item)
        for item in items
        if item.require(Tag.ATTRIBUTE_NAME).as_text() not in _IGNORED_ATTRIBUTES
    ]
    for attribute in attributes:
        if get_rule(attribute.name).access is AttributeMutability.NEVER:
            raise KmipError(Reason.INVALID_FIELD, f"Only the server sets the attribute {attribute.name}.")
    return number_attributes(attributes)


def _merge_templates(general: Sequence[Attribute], specific: Sequence[Attribute]) -> tuple[Attribute, ...]:
    """Merge two attribute lists. If both have an attribute that may occur only once, the one in ``specific`` wins."""
    overridden = {attribute.name for attribute in specific if not get_rule(attribute.name).is_repeatable}
    return number_attributes([*[attribute for attribute in general if attribute.name not in overridden], *specific])


def number_attributes(attributes: Iterable[Attribute]) -> tuple[Attribute, ...]:
    """Give the instances of each attribute the indexes from 0, and reject a repetition that is not allowed."""
    indexed: list[Attribute] = []
    latest: dict[str, list[Attribute]] = {}
    for attribute in attributes:
        latest[attribute.name] = [assign_attribute_index(attribute, latest.get(attribute.name, []))]
        indexed += latest[attribute.name]
    return tuple(indexed)


def _build_generated_key_metadata(object_type: ObjectType, attributes: Sequence[Attribute], now: int) -> ObjectMetadata:
    key_format = KeyFormat.RAW if object_type is ObjectType.SYMMETRIC_KEY else KeyFormat.PKCS_1
    block = _set_algorithm_and_length(KeyBlock(object_type, key_format), attributes)
    lengths = KEY_LENGTHS_BITS[_get_algorithm(block)]
    if block.length not in lengths:
        raise KmipError(Reason.INVALID_FIELD, f"The Cryptographic Length must be one of {lengths}, not {block.length}.")
    generator = (ttlv.build_enumeration_item(Tag.RNG_ALGORITHM, _UNSPECIFIED_RNG_ALGORITHM),)
    origin = Attribute.of(names.ORIGINAL_CREATION_DATE, now), Attribute.of(names.RANDOM_NUMBER_GENERATOR, generator)
    return ObjectMetadata(block, replace_values(attributes, *origin))


def _get_algorithm(block: KeyBlock) -> Algorithm:
    return Algorithm.RSA if block.is_asymmetric else Algorithm.AES


def _set_algorithm_and_length(block: KeyBlock, attributes: Sequence[Attribute]) -> KeyBlock:
    """Return a copy of the KMIP Key Block with the Cryptographic Algorithm and Length taken from ``attributes``."""
    algorithm, length = (
        find_value(attributes, names.CRYPTOGRAPHIC_ALGORITHM),
        find_value(attributes, names.CRYPTOGRAPHIC_LENGTH),
    )
    if algorithm is None or length is None:
        raise KmipError(Reason.MISSING_DATA, "A key needs a Cryptographic Algorithm and a Cryptographic Length.")
    expected = _get_algorithm(block)
    if algorithm.as_enumeration() != expected:
        problem = f"The algorithm {algorithm.as_enumeration()} is not supported for this object. Use {expected.name}."
        raise KmipError(Reason.FEATURE_NOT_SUPPORTED, problem)
    return structs.replace(block, algorithm=expected, length=length.as_integer())


def _check_key_material(block: KeyBlock, material: bytes) -> None:
    if block.key_format is KeyFormat.OPAQUE:  # Rook stores passphrases of any length as opaque AES keys
        return
    bits = block.convert_rsa_key(material, block.key_format)[1] if block.is_asymmetric else len(material) * 8
    if bits != block.length:
        raise KmipError(Reason.INVALID_FIELD, f"The key has {bits} bits, but its stated length is {block.length}.")
