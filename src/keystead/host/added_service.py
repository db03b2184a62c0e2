"""Computes how the configuration of a production host changes when a service is added.

The configurations are generated with and without the new service, and the difference is merged into the existing files.
The result equals that of ``keystead init`` with the service, plus the operator's edits.
"""

from collections.abc import Mapping
from typing import Any

import msgspec
from msgspec.structs import replace

from keystead.host import production, role_configuration, roles
from keystead.host.configuration import Configuration


def configure_service(
    role: str, current: Mapping[str, msgspec.Struct], without: production.Choices, with_service: production.Choices
) -> dict[str, msgspec.Struct]:
    """Return the configuration of a new service, and of each existing service that changes, by name."""
    before, after = production.configurations(without), production.configurations(with_service)
    changed = {
        name: _merge(current[name], before[name], after[name]) for name in before if name in current and name != role
    }
    link, generated_link = changed.get(roles.LINK), after.get(roles.LINK)
    if isinstance(link, role_configuration.LinkConfiguration) and role in getattr(generated_link, "offers", ()):
        # Links of version 0.2 do not offer every service in advance.
        changed[roles.LINK] = replace(link, offers={role: production.address(role)} | link.offers)
    return {role: after[role]} | {name: found for name, found in changed.items() if found != current[name]}


def _merge(current: Configuration, before: msgspec.Struct, after: msgspec.Struct) -> Configuration:
    """Apply the difference between two generated configurations to the current one, keeping the operator's edits."""
    merged: dict[str, Any] = {}
    for name in current.__struct_fields__:
        value, old, new = getattr(current, name), getattr(before, name), getattr(after, name)
        if old == new:
            continue
        if name == "regions":
            merged[name] = [_merge(value[0], old[0], new[0]), *value[1:]]
        elif isinstance(new, dict):
            merged[name] = value | {key: item for key, item in new.items() if key not in old and key not in value}
        elif isinstance(new, list):
            merged[name] = [*value, *(item for item in new if item not in old and item not in value)]
        elif value == old:
            merged[name] = new
    return replace(current, **merged)
