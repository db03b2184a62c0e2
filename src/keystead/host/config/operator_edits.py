"""Decides which of an operator's edits survive when ``keystead up`` rewrites a configuration file.

The schema determines this: ``keystead up`` owns the required fields and those marked ``SetByUp``. Every other field
belongs to the operator, so edits of a new field are preserved without listing it anywhere.
"""

from typing import Any, get_type_hints

import msgspec

from keystead.host.config.common_schema import SET_BY_UP_COMMAND_ANNOTATION


def find_editable_fields(schema_type: type[msgspec.Struct]) -> list[str]:
    """Return the fields of a configuration type that an operator may edit without ``keystead up`` overwriting them."""
    hints = get_type_hints(schema_type, include_extras=True)
    return [
        field.name
        for field in msgspec.structs.fields(schema_type)
        if not field.required and SET_BY_UP_COMMAND_ANNOTATION not in getattr(hints[field.name], "__metadata__", ())
    ]


def preserve_edits[Configuration: msgspec.Struct](generated: Configuration, previous: Configuration) -> Configuration:
    """Copy the fields that operators may edit from the previous configuration into a newly generated one.

    The same is done for the section of each region.
    """
    preserved: dict[str, Any] = {name: getattr(previous, name) for name in find_editable_fields(type(generated))}
    if regions := getattr(generated, "regions", None):
        former_regions = {region.region: region for region in getattr(previous, "regions", ())}
        preserved["regions"] = [preserve_edits(region, former_regions.get(region.region, region)) for region in regions]
    return msgspec.structs.replace(generated, **preserved)
