"""Attributes of a domain's modules and operators, such as their location, and the attributes that all must have.

Every member has every domain key. A domain is therefore in one location, or under one company's control, only if all of
its members are.
"""

from collections.abc import Mapping, Sequence
from functools import cached_property
from itertools import pairwise
from typing import Annotated, TypeAlias

import msgspec
from msgspec import Meta

from keystead.core.encoding import Bytes16

Attribute: TypeAlias = Annotated[
    str, Meta(max_length=128, pattern=r"\A[a-z0-9][a-z0-9._-]*=[A-Za-z0-9][A-Za-z0-9._:/+-]*\Z")
]
"""A name and a value, such as ``place=frankfurt``."""
Attributes: TypeAlias = Annotated[tuple[Attribute, ...], Meta(max_length=32)]
"""Sorted, without duplicates."""


class ModuleOrOperatorAttributes(msgspec.Struct, frozen=True, array_like=True):
    """The attributes that a quorum gave to one module or operator."""

    id: Bytes16
    attributes: Attributes

    def __post_init__(self) -> None:
        """Reject attributes that are unsorted, duplicated or empty."""
        _check_sorted_and_unique(self.attributes)
        if not self.attributes:
            raise ValueError("each listed module or operator needs at least one attribute, such as place=frankfurt")


class DomainAttributes(msgspec.Struct, frozen=True, array_like=True, dict=True):
    """The attributes in a domain. A module or operator (a party) may get its attributes before it is added."""

    required_of_modules: Attributes = ()
    """The attributes that every module must have."""
    required_of_operators: Attributes = ()
    """The attributes that every operator with the GOVERN permission must have."""
    parties: tuple[ModuleOrOperatorAttributes, ...] = ()
    """Sorted by id."""

    def __post_init__(self) -> None:
        """Reject lists that are unsorted, or have duplicates."""
        _check_sorted_and_unique(self.required_of_modules)
        _check_sorted_and_unique(self.required_of_operators)
        _check_sorted_and_unique([party.id for party in self.parties])

    @cached_property
    def by_module_or_operator_id(self) -> Mapping[bytes, Attributes]:
        """The attributes of each module and operator, by its id."""
        return {party.id: party.attributes for party in self.parties}

    def find_missing_attributes(self, party: bytes, required: Attributes) -> Attributes:
        """Return the required attributes that a module or operator does not have."""
        return tuple(sorted(set(required).difference(self.by_module_or_operator_id.get(party, ()))))


def _check_sorted_and_unique[T: (str, bytes)](listed: Sequence[T]) -> None:
    if any(current >= following for current, following in pairwise(listed)):
        raise ValueError("attributes, and the IDs that they are assigned to, must be sorted and have no duplicates")
