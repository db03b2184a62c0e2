"""Changes the configuration of a production host, which is the generated one plus the operator's edits (ADR 0110)."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from keystead.host import service_names as names
from keystead.host.config import production
from keystead.host.config.host_settings import TlsServerSettings
from keystead.host.config.service_table import SERVICES
from keystead.host.config.toml_io import read_fields, replace_fields

_REGION_FIELDS: Final = ("domain_directory", "modules", "remote_modules", "standby_seconds")
_COPIED_FIELDS: Final = {
    names.SECURITY_MODULE: ("attestation_roots", "key_stores", "partners", "audit_keep", "audit_share", "cache_mib"),
    names.STORAGE_SERVICE: (*_REGION_FIELDS, "key_stores", "remote_key_stores"),
    names.KMIP_SERVICE: _REGION_FIELDS,
}
"""The fields that a new module takes from the first module, and another new service from the front end."""


def derive_settings(current: Mapping[str, Any]) -> production.ProductionSettings:
    """Return the settings from which a host's configurations were generated."""
    front_end = current[names.FRONT_END_SERVICE]
    region = front_end.regions[0]
    modules = {name: module for name, module in current.items() if names.is_security_module_name(name)}
    devices = {name: current.get(names.format_device_service_name(name)) for name in modules}
    link, kmip, identity = map(current.get, (names.HOST_LINK_SERVICE, names.KMIP_SERVICE, names.IDENTITY_SERVICE))
    # Hosts of early versions have a link, but no name in their files.
    host_name = getattr(current.get(names.COORDINATOR_SERVICE), "name", "") or "unnamed"
    return production.ProductionSettings(
        domain=region.domain,
        region=region.region,
        modules={name: module.root_slot == "memory" for name, module in modules.items()},
        devices={name: device for name, device in devices.items() if device},
        strict=any(module.strict for module in modules.values()),
        database=region.repository if "://" in region.repository else None,
        host=front_end.host,
        port=front_end.port,
        tls_cert=front_end.tls_cert and Path(front_end.tls_cert),
        tls_key=front_end.tls_key and Path(front_end.tls_key),
        name=host_name if link else "",
        address=link.address if link else "",
        known_as=getattr(current.get(names.STORAGE_SERVICE), "domain_name", "localhost"),
        object_store=getattr(current.get(names.STORAGE_SERVICE), "object_store", None),
        audit_archives=tuple(getattr(current.get(names.AUDIT_ARCHIVER_SERVICE), "destinations", ())),
        issuer_hosts=tuple(getattr(current.get(names.JWKS_FETCHER_SERVICE), "hosts", ())),
        key_stores=production.KEY_STORE_BACKENDS_FILE if names.KEY_STORE_SERVICE in current else None,
        events=names.EVENT_READER_SERVICE in current,
        kmip=TlsServerSettings(port=kmip.port) if kmip else None,
        identity=identity is not None,
        identity_tls_cert=identity and identity.tls_cert,
        identity_tls_key=identity and identity.tls_key,
    )


def find_edits(current: Mapping[str, Any]) -> dict[str, dict[str, Any]]:
    """Return the edited fields of each service. An empty field is no edit, because older versions wrote fewer."""
    generated = production.build_configurations(derive_settings(current))
    edits = {}
    for name, configuration in current.items():
        expected, actual = read_fields(generated.get(name, configuration)), read_fields(configuration)
        if (chosen := SERVICES[name.partition("-")[0]].option_field) != "tls_cert":
            expected[chosen] = None  # it has no generated value
        edits[name] = {field: value for field, value in actual.items() if value not in (expected[field], "", None)}
    return edits


def reconfigure(current: Mapping[str, Any], overrides: Mapping[str, Any], **changes: object) -> dict[str, Any]:
    """Return the configurations that are new or different after ``changes`` of the settings; raises OperatorError.

    Edits stay, unless ``overrides`` has the field under the service's name. Write the result in its order: settings
    are derived from the last files, so an interrupted change can be repeated.
    """
    settings = derive_settings(current)
    before: dict[str, Any] = production.build_configurations(settings)
    after = production.build_configurations(replace(settings, **changes))
    added = [name for name in after if name not in before and name not in current]
    desired = {}
    for name in sorted(current, key=lambda name: name == names.FRONT_END_SERVICE):
        own, old, new = (read_fields(side.get(name, current[name])) for side in (current, before, after))
        if name == names.HOST_LINK_SERVICE:  # version 0.2 did not offer services in advance
            old["offers"] = {service: address for service, address in old["offers"].items() if service not in added}
        merged = {field: _merge_value(own[field], old[field], new[field]) for field in own}
        desired[name] = replace_fields(current[name], merged | overrides.get(name, {}))
    for name in added:
        kind = name.partition("-")[0]
        model = read_fields(
            desired[min(settings.modules) if kind == names.SECURITY_MODULE else names.FRONT_END_SERVICE]
        )
        copied = {field: model[field] for field in _COPIED_FIELDS.get(kind, ())}
        desired[name] = replace_fields(after[name], copied | overrides.get(name, {}))
    return {name: configuration for name, configuration in desired.items() if configuration != current.get(name)}


def _merge_value(own: Any, old: Any, new: Any) -> Any:  # noqa: ANN401 - of any field
    """Apply the difference between two generated values to a host's own. Lists and tables keep their edits."""
    if own == old:
        return new
    if isinstance(own, dict):
        kept = {key: item for key, item in own.items() if key in new or key not in old}
        return {key: item for key, item in new.items() if key not in old} | kept
    if isinstance(own, list):
        remaining = [item for item in own if item in new or item not in old]
        return [*remaining, *(item for item in new if item not in old and item not in own)]
    return own
