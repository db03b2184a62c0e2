"""The attributes of objects: their types, who may set them, and the versions that know them (section 3)."""

from collections.abc import Iterable, Sequence
from enum import Enum, auto
from typing import Final, NamedTuple

import msgspec

from keystead.core.kmip import ttlv
from keystead.core.kmip.constants import Reason, Tag
from keystead.core.kmip.messages import V1_0, V1_2, V1_3, V1_4, Version
from keystead.core.kmip.ttlv import Item, ItemType
from keystead.errors import KmipError

ACTIVATION_DATE: Final = "Activation Date"
CRYPTOGRAPHIC_ALGORITHM: Final = "Cryptographic Algorithm"
ALWAYS_SENSITIVE: Final = "Always Sensitive"
COMPROMISE_DATE: Final = "Compromise Date"
COMPROMISE_OCCURRENCE_DATE: Final = "Compromise Occurrence Date"
DEACTIVATION_DATE: Final = "Deactivation Date"
DIGEST: Final = "Digest"
EXTRACTABLE: Final = "Extractable"
INITIAL_DATE: Final = "Initial Date"
LAST_CHANGE_DATE: Final = "Last Change Date"
CRYPTOGRAPHIC_LENGTH: Final = "Cryptographic Length"
LINK: Final = "Link"
NAME_ATTRIBUTE: Final = "Name"
NEVER_EXTRACTABLE: Final = "Never Extractable"
OBJECT_TYPE: Final = "Object Type"
ORIGINAL_CREATION_DATE: Final = "Original Creation Date"
CRYPTOGRAPHIC_PARAMETERS: Final = "Cryptographic Parameters"
PROCESS_START_DATE: Final = "Process Start Date"
PROTECT_STOP_DATE: Final = "Protect Stop Date"
RANDOM_NUMBER_GENERATOR: Final = "Random Number Generator"
REVOCATION_REASON: Final = "Revocation Reason"
SENSITIVE: Final = "Sensitive"
STATE: Final = "State"
UNIQUE_IDENTIFIER: Final = "Unique Identifier"
USAGE_MASK: Final = "Cryptographic Usage Mask"

_MAX_NAME_CHARACTERS: Final = 256
_UNINTERPRETED_TEXT_NAME_TYPE: Final = 1
_PYKMIP_DEFAULT_OBJECT_NAMES: Final = frozenset({"Symmetric Key", "Secret Data", "Public Key", "Private Key"})
"""PyKMIP sends one of these for every object that its caller did not name, so they cannot be unique."""


class AttributeMutability(Enum):
    """When a client may set an attribute."""

    NEVER = auto()
    AT_CREATION = auto()
    UNTIL_ACTIVE = auto()
    UNTIL_DEACTIVATED = auto()
    ALWAYS = auto()
    """Only these attributes can also be deleted."""


class AttributeRule(NamedTuple):
    """The protocol's rules for an attribute."""

    type: ItemType | None
    """None allows any type."""
    access: AttributeMutability
    is_repeatable: bool = False
    since: Version = V1_0


_CUSTOM_ATTRIBUTE_RULE: Final = AttributeRule(None, AttributeMutability.ALWAYS, is_repeatable=True)
RULE_BY_ATTRIBUTE_NAME: Final = {
    UNIQUE_IDENTIFIER: AttributeRule(ItemType.TEXT_STRING, AttributeMutability.NEVER),
    OBJECT_TYPE: AttributeRule(ItemType.ENUMERATION, AttributeMutability.NEVER),
    STATE: AttributeRule(ItemType.ENUMERATION, AttributeMutability.NEVER),
    DIGEST: AttributeRule(ItemType.STRUCTURE, AttributeMutability.NEVER),
    INITIAL_DATE: AttributeRule(ItemType.DATE_TIME, AttributeMutability.NEVER),
    LAST_CHANGE_DATE: AttributeRule(ItemType.DATE_TIME, AttributeMutability.NEVER),
    COMPROMISE_DATE: AttributeRule(ItemType.DATE_TIME, AttributeMutability.NEVER),
    COMPROMISE_OCCURRENCE_DATE: AttributeRule(ItemType.DATE_TIME, AttributeMutability.NEVER),
    REVOCATION_REASON: AttributeRule(ItemType.STRUCTURE, AttributeMutability.NEVER),
    RANDOM_NUMBER_GENERATOR: AttributeRule(ItemType.STRUCTURE, AttributeMutability.NEVER, since=V1_3),
    ALWAYS_SENSITIVE: AttributeRule(ItemType.BOOLEAN, AttributeMutability.NEVER, since=V1_4),
    NEVER_EXTRACTABLE: AttributeRule(ItemType.BOOLEAN, AttributeMutability.NEVER, since=V1_4),
    CRYPTOGRAPHIC_ALGORITHM: AttributeRule(ItemType.ENUMERATION, AttributeMutability.AT_CREATION),
    CRYPTOGRAPHIC_LENGTH: AttributeRule(ItemType.INTEGER, AttributeMutability.AT_CREATION),
    USAGE_MASK: AttributeRule(ItemType.INTEGER, AttributeMutability.AT_CREATION),
    ORIGINAL_CREATION_DATE: AttributeRule(ItemType.DATE_TIME, AttributeMutability.AT_CREATION, since=V1_2),
    SENSITIVE: AttributeRule(ItemType.BOOLEAN, AttributeMutability.AT_CREATION, since=V1_4),
    EXTRACTABLE: AttributeRule(ItemType.BOOLEAN, AttributeMutability.AT_CREATION, since=V1_4),
    ACTIVATION_DATE: AttributeRule(ItemType.DATE_TIME, AttributeMutability.UNTIL_ACTIVE),
    DEACTIVATION_DATE: AttributeRule(ItemType.DATE_TIME, AttributeMutability.UNTIL_DEACTIVATED),
    PROCESS_START_DATE: AttributeRule(ItemType.DATE_TIME, AttributeMutability.UNTIL_DEACTIVATED),
    PROTECT_STOP_DATE: AttributeRule(ItemType.DATE_TIME, AttributeMutability.UNTIL_DEACTIVATED),
    NAME_ATTRIBUTE: AttributeRule(ItemType.STRUCTURE, AttributeMutability.ALWAYS, is_repeatable=True),
    LINK: AttributeRule(ItemType.STRUCTURE, AttributeMutability.ALWAYS, is_repeatable=True),
    CRYPTOGRAPHIC_PARAMETERS: AttributeRule(ItemType.STRUCTURE, AttributeMutability.ALWAYS, is_repeatable=True),
    "Object Group": AttributeRule(ItemType.TEXT_STRING, AttributeMutability.ALWAYS, is_repeatable=True),
    "Application Specific Information": AttributeRule(
        ItemType.STRUCTURE, AttributeMutability.ALWAYS, is_repeatable=True
    ),
    "Alternative Name": AttributeRule(ItemType.STRUCTURE, AttributeMutability.ALWAYS, is_repeatable=True, since=V1_2),
    "Contact Information": AttributeRule(ItemType.TEXT_STRING, AttributeMutability.ALWAYS),
    "Operation Policy Name": AttributeRule(ItemType.TEXT_STRING, AttributeMutability.ALWAYS),
    "Description": AttributeRule(ItemType.TEXT_STRING, AttributeMutability.ALWAYS, since=V1_4),
    "Comment": AttributeRule(ItemType.TEXT_STRING, AttributeMutability.ALWAYS, since=V1_4),
}
"""The supported attributes, apart from custom ones. Attributes that Keystead would not enforce, such as Usage Limits,
are left out.
"""


class Attribute(msgspec.Struct, frozen=True, gc=False):
    """One instance of an attribute. Instances of a repeatable attribute keep their index when others are deleted."""

    name: str
    value: Item
    index: int = 0

    @classmethod
    def of(cls, name: str, value: tuple[Item, ...] | int | str) -> Attribute:
        """Return a standard attribute with this value."""
        return cls(name, Item(Tag.ATTRIBUTE_VALUE, RULE_BY_ATTRIBUTE_NAME[name].type or ItemType.STRUCTURE, value))

    @classmethod
    def from_item(cls, item: Item) -> Attribute:
        """Read an Attribute structure; raises KmipError if it is unsupported or malformed."""
        name, value = item.require(Tag.ATTRIBUTE_NAME).as_text(), item.require(Tag.ATTRIBUTE_VALUE)
        expected = get_rule(name).type
        if expected not in {None, value.type}:
            raise KmipError(Reason.INVALID_FIELD, f"The attribute {name} cannot have the type {value.type.name}.")
        if name == NAME_ATTRIBUTE:
            value.require(Tag.NAME_VALUE).as_text()
        return cls(name, value, read_attribute_index(item))

    def to_item(self) -> Item:
        """Return this attribute as a TTLV item: the KMIP Attribute structure with its name, index and value."""
        index = ttlv.build_integer_item(Tag.ATTRIBUTE_INDEX, self.index) if self.index else None
        return ttlv.build_structure_item(
            Tag.ATTRIBUTE, ttlv.build_text_item(Tag.ATTRIBUTE_NAME, self.name), index, self.value
        )


def get_rule(name: str) -> AttributeRule:
    """Return the rule for an attribute; raises KmipError if it is not supported."""
    rule = RULE_BY_ATTRIBUTE_NAME.get(name)
    if rule is not None:
        return rule
    if name.startswith("x-") and len(name) <= _MAX_NAME_CHARACTERS:
        return _CUSTOM_ATTRIBUTE_RULE
    raise KmipError(
        Reason.FEATURE_NOT_SUPPORTED,
        f"The attribute {name[:_MAX_NAME_CHARACTERS]!r} is not supported. Names of custom attributes start with x- "
        f"and have at most {_MAX_NAME_CHARACTERS} characters.",
    )


def is_defined_in_version(name: str, version: Version) -> bool:
    """Return whether this KMIP version defines the attribute. Clients cannot parse attributes of a newer version."""
    return get_rule(name).since <= version


def read_attribute_index(parent: Item) -> int:
    """Return a structure's Attribute Index, which is 0 unless it is given."""
    index = parent.find(Tag.ATTRIBUTE_INDEX)
    return 0 if index is None else index.as_integer()


def build_name_attribute(name: str) -> Attribute:
    """Return a Name attribute."""
    name_type = ttlv.build_enumeration_item(Tag.NAME_TYPE, _UNINTERPRETED_TEXT_NAME_TYPE)
    return Attribute.of(NAME_ATTRIBUTE, (ttlv.build_text_item(Tag.NAME_VALUE, name), name_type))


def find_value(attributes: Iterable[Attribute], name: str) -> Item | None:
    """Return the value of an attribute's first instance."""
    return next((attribute.value for attribute in attributes if attribute.name == name), None)


def list_unique_names(attributes: Iterable[Attribute]) -> list[str]:
    """Return the values of the Name attributes, each of which must be unique among a client's objects.

    The default names that PyKMIP gives to unnamed objects are left out.
    """
    names = [
        attribute.value.require(Tag.NAME_VALUE).as_text()
        for attribute in attributes
        if attribute.name == NAME_ATTRIBUTE
    ]
    return [name for name in dict.fromkeys(names) if name not in _PYKMIP_DEFAULT_OBJECT_NAMES]


def assign_attribute_index(new: Attribute, existing: Sequence[Attribute]) -> Attribute:
    """Return ``new`` with the next Attribute Index after those of the existing attributes of the same name.

    Raises KmipError if the attribute already exists and an object may have it only once.
    """
    indexes = [attribute.index for attribute in existing if attribute.name == new.name]
    if indexes and not get_rule(new.name).is_repeatable:
        raise KmipError(Reason.ILLEGAL_OPERATION, f"An object can have only one {new.name}.")
    return Attribute(new.name, new.value, max(indexes, default=-1) + 1)


def replace_values(attributes: Iterable[Attribute], *replacements: Attribute) -> tuple[Attribute, ...]:
    """Return the attributes with ``replacements`` added, and any existing ones with those names removed."""
    names = {attribute.name for attribute in replacements}
    return (*[attribute for attribute in attributes if attribute.name not in names], *replacements)
