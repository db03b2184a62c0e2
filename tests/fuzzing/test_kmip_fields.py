"""Random bytes rarely remove a field or change its type, because the lengths around it must change too."""

from keystead.core.kmip import ttlv
from keystead.core.kmip.ttlv import Item, ItemType
from tests.fuzzing import kmip_requests

VALUES = {
    ItemType.STRUCTURE: (),
    ItemType.INTEGER: -1,
    ItemType.ENUMERATION: 2**32 - 1,
    ItemType.BOOLEAN: 1,
    ItemType.TEXT_STRING: "",
    ItemType.BYTE_STRING: b"",
    ItemType.DATE_TIME: -(2**63),
}


def vary(structure):
    """Yield the structure with each field, at any depth, removed, repeated or replaced."""
    for position, field in enumerate(structure.fields):
        replacements = [(), (field, field), *[(Item(field.tag, *other),) for other in VALUES.items()]]
        if field.type is ItemType.STRUCTURE:
            replacements += [(varied,) for varied in vary(field)]
        for fields in replacements:
            yield ttlv.build_structure_item(
                structure.tag, *structure.fields[:position], *fields, *structure.fields[position + 1 :]
            )


def test_a_missing_repeated_or_mistyped_field_causes_no_internal_error():
    for seed in kmip_requests.SEEDS:
        for message in vary(ttlv.decode(seed)):
            kmip_requests.check(ttlv.encode(message))
