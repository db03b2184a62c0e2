"""Decides which of an operator's edits survive when ``keystead up`` rewrites a configuration file.

The schema determines this: ``keystead up`` owns the required fields and those marked ``SetByUp``. Every other field
belongs to the operator, so edits of a new field are preserved without listing it anywhere.
"""

from typing import Any, get_type_hints

import msgspec

from keystead.host.configuration import Configuration
from keystead.host.role_configuration import SET_BY_UP


def find_editable_fields(kind: type[msgspec.Struct]) -> list[str]:
    """Return the fields of a configuration type that ``keystead up`` leaves to the operator."""
    hints = get_type_hints(kind, include_extras=True)
    return [
        field.name
        for field in msgspec.structs.fields(kind)
        if not field.required and SET_BY_UP not in getattr(hints[field.name], "__metadata__", ())
    ]


def keep_edits(generated: Configuration, former: Configuration) -> Configuration:
    """Return the generated configuration with the editable fields of the previous one, including within regions."""
    kept: dict[str, Any] = {name: getattr(former, name) for name in find_editable_fields(type(generated))}
    if regions := getattr(generated, "regions", None):
        former_regions = {region.region: region for region in getattr(former, "regions", ())}
        kept["regions"] = [keep_edits(region, former_regions.get(region.region, region)) for region in regions]
    return msgspec.structs.replace(generated, **kept)
