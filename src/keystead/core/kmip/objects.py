"""A KMIP object without its value: its stored metadata, its state, and the changes that clients may make.

The metadata (the *description* in ``spec/kmip.md``, which defines the format) is stored unencrypted, so it must contain
nothing that is derived from the value. Even a digest would let anyone who reads the database guess a stored password
offline.
"""

from collections.abc import Container, Iterable
from typing import Final

import msgspec
from msgspec import structs

from keystead.core.keys.kmip import compute_name_digest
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
from keystead.core.kmip.constants import LinkType, ObjectType, Reason, State, Tag
from keystead.core.kmip.key_blocks import KeyBlock
from keystead.core.kmip.ttlv import Item
from keystead.errors import FormatError, KmipError

MAX_METADATA_BYTES: Final = 16_384
_FORMAT_VERSION: Final = b"\x01"
_METADATA_STRUCTURE_TAG: Final = 0x540001
_COMPROMISE_REASON_CODES: Final = (2, 3)
"""Key Compromise and CA Compromise."""
_REVOCATION_REASON_CODES: Final = range(1, 8)
_LAST_STATE_THAT_ALLOWS_EDITING: Final = {
    AttributeMutability.UNTIL_ACTIVE: State.PRE_ACTIVE,
    AttributeMutability.UNTIL_DEACTIVATED: State.ACTIVE,
    AttributeMutability.ALWAYS: State.COMPROMISED,
}
"""For each kind of attribute, the last lifecycle state of an object in which a client may still change it."""


def remove_names(attributes: Iterable[Attribute], unwanted: Container[str]) -> tuple[Attribute, ...]:
    """Return the attributes without the Names that have these values."""
    return tuple(
        attribute
        for attribute in attributes
        if attribute.name != names.NAME_ATTRIBUTE or attribute.value.require(Tag.NAME_VALUE).as_text() not in unwanted
    )


class ObjectMetadata(msgspec.Struct, frozen=True, gc=False):
    """The metadata that is stored with an object's value."""

    block: KeyBlock
    attributes: tuple[Attribute, ...]

    def keep_names(self, digests: Container[bytes]) -> ObjectMetadata:
        """Return the metadata without the unique names that do not have one of these digests."""
        unique = names.list_unique_names(self.attributes)
        lost = {name for name in unique if compute_name_digest(name) not in digests}
        return ObjectMetadata(self.block, remove_names(self.attributes, lost)) if lost else self

    def encode(self) -> bytes:
        """Serialize the metadata for storage; raises KmipError if it is too large."""
        fields = [attribute.to_item() for attribute in self.attributes]
        encoded = _FORMAT_VERSION + ttlv.encode(
            ttlv.build_structure_item(_METADATA_STRUCTURE_TAG, self.block.to_item(b""), *fields)
        )
        if len(encoded) > MAX_METADATA_BYTES:
            problem = f"The object's attributes need {len(encoded)} bytes, but the limit is {MAX_METADATA_BYTES}."
            raise KmipError(Reason.INVALID_FIELD, problem)
        return encoded

    @classmethod
    def decode(cls, encoded: bytes) -> ObjectMetadata:
        """Parse stored metadata; raises FormatError."""
        try:
            item = ttlv.decode(encoded[1:])
            if encoded[:1] != _FORMAT_VERSION or item.tag != _METADATA_STRUCTURE_TAG or not item.fields:
                raise FormatError("the data is not KMIP object metadata, or was written by a newer version of Keystead")
            attributes = tuple(map(Attribute.from_item, item.fields[1:]))
            state = find_value(attributes, names.STATE)
            if state is not None and not State.PRE_ACTIVE <= state.as_enumeration() <= State.COMPROMISED:
                raise FormatError("the metadata of a KMIP object has an unknown state")
            return cls(KeyBlock.from_item(item.fields[0]), attributes)
        except KmipError as error:
            raise FormatError(f"the metadata of a KMIP object is invalid: {error}") from None


class ManagedObject(msgspec.Struct, frozen=True, gc=False):
    """An object as it is at the time ``now``. Methods that change it return a copy, or raise KmipError."""

    identifier: str
    description: ObjectMetadata
    created: int
    linked_identifier: str | None
    """The other half of a key pair."""
    now: int
    """Like all times here, in seconds since the Unix epoch."""

    @property
    def state(self) -> State:
        """The lifecycle state: the stored State or the one that the dates imply, whichever is more advanced.

        An operation such as Activate stores the new state as well as the date. Otherwise a host with a slower clock
        would see the old state until it reached that date.
        """
        stored = self.find_value(names.STATE)
        state = State.PRE_ACTIVE if stored is None else State(stored.as_enumeration())
        if self.is_date_attribute_in_past(names.DEACTIVATION_DATE):
            return max(state, State.DEACTIVATED)
        return max(state, State.ACTIVE) if self.is_date_attribute_in_past(names.ACTIVATION_DATE) else state

    def find_value(self, name: str) -> Item | None:
        """Return the value of a stored attribute."""
        return find_value(self.description.attributes, name)

    def is_date_attribute_in_past(self, name: str) -> bool | None:
        """Return whether a date has been reached, or None if the object has no such date."""
        date = self.find_value(name)
        return None if date is None else date.as_date() <= self.now

    def list_attributes(self) -> list[Attribute]:
        """Return the stored and the computed attributes, except Digest, which is computed from the key material."""
        is_sensitive, is_extractable = self._get_flag(names.SENSITIVE, 0), self._get_flag(names.EXTRACTABLE, 1)
        changed = self.find_value(names.LAST_CHANGE_DATE)
        computed = replace_values(
            self.description.attributes,
            Attribute.of(names.STATE, self.state),
            Attribute.of(names.INITIAL_DATE, self.created),
            Attribute.of(names.LAST_CHANGE_DATE, self.created if changed is None else changed.as_date()),
            Attribute.of(names.SENSITIVE, is_sensitive),
            Attribute.of(names.ALWAYS_SENSITIVE, is_sensitive),
            Attribute.of(names.EXTRACTABLE, is_extractable),
            Attribute.of(names.NEVER_EXTRACTABLE, 1 - is_extractable),
        )
        identifier = Attribute.of(names.UNIQUE_IDENTIFIER, self.identifier)
        object_type = Attribute.of(names.OBJECT_TYPE, self.description.block.object_type)
        return [identifier, object_type, *self._list_key_pair_link_attributes(), *computed]

    def require_readable(self) -> None:
        """Raise KmipError if Get may not return the object's value, because it is sensitive or not extractable.

        The object's lifecycle state never prevents Get.
        """
        if not self._get_flag(names.EXTRACTABLE, 1):
            raise KmipError(Reason.NOT_EXTRACTABLE, "The object was created as not extractable.")
        if self._get_flag(names.SENSITIVE, 0):
            raise KmipError(
                Reason.SENSITIVE,
                "The object is marked Sensitive, so it may only be returned wrapped. Key wrapping is not supported.",
            )

    def require_destroyable(self) -> None:
        """Raise KmipError if the object is active, because KMIP does not allow an active object to be destroyed."""
        # KMIP 1.4 specification, section 4.21.
        if self.state is State.ACTIVE:
            raise KmipError(Reason.PERMISSION_DENIED, "The object is active. Revoke it before you destroy it.")

    def activate(self) -> ManagedObject:
        """Return the object after the KMIP Activate operation (section 4.19)."""
        if self.state is not State.PRE_ACTIVE:
            raise KmipError(Reason.PERMISSION_DENIED, f"The object is {self.state.name}, and cannot be activated.")
        return self._with_replaced_attributes(
            Attribute.of(names.STATE, State.ACTIVE), Attribute.of(names.ACTIVATION_DATE, self.now)
        )

    def revoke(self, reason: Item, occurred: Item | None) -> ManagedObject:
        """Return the object after the KMIP Revoke operation (section 4.20). A repeated request changes nothing."""
        reason.reject_other_fields((Tag.REVOCATION_REASON_CODE, Tag.REVOCATION_MESSAGE))
        code = reason.require(Tag.REVOCATION_REASON_CODE).as_enumeration()
        if code not in _REVOCATION_REASON_CODES:
            raise KmipError(Reason.INVALID_FIELD, f"{code} is not a Revocation Reason Code.")
        if code in _COMPROMISE_REASON_CODES:
            occurrence = self.created if occurred is None else occurred.as_date()
            state, dates = State.COMPROMISED, {names.COMPROMISE_DATE: self.now}
            dates[names.COMPROMISE_OCCURRENCE_DATE] = occurrence
        else:
            state, dates = State.DEACTIVATED, {names.DEACTIVATION_DATE: self.now}
        if self.state >= state:
            return self
        return self._with_replaced_attributes(
            Attribute.of(names.STATE, state),
            Attribute.of(names.REVOCATION_REASON, reason.fields),
            *[Attribute.of(name, date) for name, date in dates.items()],
        )

    def add_attribute(self, attribute: Attribute) -> tuple[ManagedObject, Attribute]:
        """Perform AddAttribute; return the changed object, and the new attribute with its index."""
        self._require_changeable(attribute.name)
        added = assign_attribute_index(attribute, self.list_attributes())
        return self._with_attributes((*self.description.attributes, added)), added

    def modify_attribute(self, attribute: Attribute) -> tuple[ManagedObject, Attribute]:
        """Perform ModifyAttribute; return the changed object and the new attribute."""
        self._require_changeable(attribute.name)
        old = self._require_attribute_instance(attribute.name, attribute.index, Reason.INVALID_FIELD)
        changed = tuple([attribute if other is old else other for other in self.description.attributes])
        return self._with_attributes(changed), attribute

    def delete_attribute(self, name: str, index: int) -> tuple[ManagedObject, Attribute]:
        """Perform DeleteAttribute; return the changed object and the deleted attribute."""
        if get_rule(name).access is not AttributeMutability.ALWAYS:
            raise KmipError(Reason.PERMISSION_DENIED, f"The attribute {name} cannot be deleted.")
        old = self._require_attribute_instance(name, index, Reason.ITEM_NOT_FOUND)
        return self._with_attributes(tuple([other for other in self.description.attributes if other is not old])), old

    def _get_flag(self, name: str, default: int) -> int:
        flag = self.find_value(name)
        return default if flag is None else int(flag.as_boolean())

    def _list_key_pair_link_attributes(self) -> list[Attribute]:
        if self.linked_identifier is None:
            return []
        is_private = self.description.block.object_type is ObjectType.PRIVATE_KEY
        link_type = ttlv.build_enumeration_item(
            Tag.LINK_TYPE, LinkType.PUBLIC_KEY if is_private else LinkType.PRIVATE_KEY
        )
        return [
            Attribute.of(
                names.LINK, (link_type, ttlv.build_text_item(Tag.LINKED_OBJECT_IDENTIFIER, self.linked_identifier))
            )
        ]

    def _require_changeable(self, name: str) -> None:
        last_state = _LAST_STATE_THAT_ALLOWS_EDITING.get(get_rule(name).access)
        if last_state is None:
            raise KmipError(Reason.PERMISSION_DENIED, f"Clients cannot change the attribute {name}.")
        if self.state > last_state:
            raise KmipError(Reason.PERMISSION_DENIED, f"{name} cannot change once the object is {self.state.name}.")

    def _require_attribute_instance(self, name: str, index: int, reason_if_missing: Reason) -> Attribute:
        if (name, index) == (names.LINK, 0) and self.linked_identifier is not None:
            raise KmipError(
                Reason.PERMISSION_DENIED,
                "The Link attribute between the private and the public key of a key pair cannot be changed.",
            )
        for attribute in self.description.attributes:
            if (attribute.name, attribute.index) == (name, index):
                return attribute
        raise KmipError(reason_if_missing, f"The object has no attribute {name!r} with the index {index}.")

    def _with_replaced_attributes(self, *attributes: Attribute) -> ManagedObject:
        return self._with_attributes(replace_values(self.description.attributes, *attributes))

    def _with_attributes(self, attributes: tuple[Attribute, ...]) -> ManagedObject:
        stamped = replace_values(attributes, Attribute.of(names.LAST_CHANGE_DATE, self.now))
        return structs.replace(self, description=ObjectMetadata(self.description.block, stamped))
