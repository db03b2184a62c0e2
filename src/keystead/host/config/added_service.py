"""Computes how the configuration of a production host changes when a service is added.

The configurations are generated with and without the new service, and the difference is merged into the existing files.
The result equals that of ``keystead init`` with the service, plus the operator's edits.
"""

from collections.abc import Mapping
from typing import Any

import msgspec
from msgspec.structs import replace

from keystead.host import service_names
from keystead.host.config import production, schema
from keystead.host.config.toml_io import Configuration


def configure_host_for_new_service(
    service: str,
    current: Mapping[str, msgspec.Struct],
    without_service: production.ProductionSettings,
    with_service: production.ProductionSettings,
) -> dict[str, msgspec.Struct]:
    """Return the configurations to write, keyed by service name: the new service's and any that must be updated."""
    before, after = production.build_configurations(without_service), production.build_configurations(with_service)
    changed = {
        name: _merge_configuration_changes(current[name], before[name], after[name])
        for name in before
        if name in current and name != service
    }
    link, generated_link = changed.get(service_names.HOST_LINK_SERVICE), after.get(service_names.HOST_LINK_SERVICE)
    if isinstance(link, schema.LinkConfiguration) and service in getattr(generated_link, "offers", ()):
        # A link service configured by version 0.2 forwards only to the services that existed then, so add the new one.
        changed[service_names.HOST_LINK_SERVICE] = replace(
            link, offers={service: production.format_socket_address(service)} | link.offers
        )
    return {service: after[service]} | {name: merged for name, merged in changed.items() if merged != current[name]}


def _merge_configuration_changes(
    current: Configuration, before: msgspec.Struct, after: msgspec.Struct
) -> Configuration:
    """Apply the difference between two generated configurations to the current one, keeping the operator's edits."""
    merged: dict[str, Any] = {}
    for name in current.__struct_fields__:
        value, old, new = getattr(current, name), getattr(before, name), getattr(after, name)
        if old == new:
            continue
        if name == "regions":
            merged[name] = [_merge_configuration_changes(value[0], old[0], new[0]), *value[1:]]
        elif isinstance(new, dict):
            merged[name] = value | {key: item for key, item in new.items() if key not in old and key not in value}
        elif isinstance(new, list):
            merged[name] = [*value, *(item for item in new if item not in old and item not in value)]
        elif value == old:
            merged[name] = new
    return replace(current, **merged)
