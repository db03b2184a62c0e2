"""Reads the settings in backups and invitations of versions up to 0.12, which knew no ``keystead.toml``."""

import shlex
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any, Final

from keystead.backup.settings import shared
from keystead.backup.settings.shared import SettingPath
from keystead.backup.settings.value import InstallationSettings
from keystead.host import service_names as names
from keystead.host.config import production
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.settings_file import convert_settings, flatten_settings
from keystead.host.config.shared_fields import encode_fields

_FIELD_BY_SETTING: Final[Mapping[str, tuple[str, str]]] = {
    **{name: (names.FRONT_END_SERVICE, name) for name in ("port", "trusted_proxies", "most_keys")},
    **{name: (names.COORDINATOR_SERVICE, name) for name in ("rotation_age", "rotation_operations")},
    "audit_keep": (names.SECURITY_MODULE, "audit_keep"),
    "audit_archives": (names.AUDIT_ARCHIVER_SERVICE, "destinations"),
    "identity_port": (names.IDENTITY_SERVICE, "port"),
    "identity_names": (names.IDENTITY_SERVICE, "names"),
    "issuer_hosts": (names.JWKS_FETCHER_SERVICE, "hosts"),
    "object_store": (names.STORAGE_SERVICE, "object_store"),
    "storage_port": (names.STORAGE_SERVICE, "port"),
    "kmip.port": (names.KMIP_SERVICE, "port"),
    "metrics_port": (names.METRICS_SERVICE, "port"),
}
_SWITCH_BY_SERVICE: Final[Mapping[str, tuple[str, object]]] = {
    names.EVENT_READER_SERVICE: ("events", True),
    names.IDENTITY_SERVICE: ("identity", True),
    names.KMIP_SERVICE: ("kmip", {}),
}


def convert_services(settings: InstallationSettings) -> dict[SettingPath, Any]:
    """Return the settings that yield the configuration fields of a production host."""
    services = settings.services
    values: dict[SettingPath, Any] = {("host",): settings.host}
    for name, (service, field) in _FIELD_BY_SETTING.items():
        if service in services and field in services[service].fields:
            values[*name.split(".")] = services[service].fields[field]
    values |= {(name,): value for service, (name, value) in _SWITCH_BY_SERVICE.items() if service in services}
    if front_end := services.get(names.FRONT_END_SERVICE):
        values["request_quotas",] = [
            f"{name}={rate}" for name, rate in front_end.fields.get("request_quotas", {}).items()
        ]
    if settings.certificates and settings.certificates.names:
        values["tls_names",] = list(settings.certificates.names)
    chosen = convert_settings(shared.nest_values(shared.select_shared(values).shared))
    return shared.list_choices(chosen) | dict(_iter_overrides(settings, chosen))


def _iter_overrides(settings: InstallationSettings, chosen: HostSettings) -> Iterator[tuple[SettingPath, Any]]:
    host = chosen.to_settings_dict()
    host.update(region="", domain="", modules={names.SECURITY_MODULE: False})
    host["tls_names"] = (settings.name,) if settings.has_tls else ()
    generated = production.build_configurations(production.ProductionSettings(**host, known_as=settings.name))
    for name, service in settings.services.items():
        defaults = encode_fields(generated[name]) if name in generated else {}
        fields = service.fields | ({"host": service.listens_on} if service.listens_on else {})
        yield from (
            (("overrides", name, field), value) for field, value in fields.items() if value != defaults.get(field)
        )


def convert_options(options: str) -> dict[SettingPath, Any]:
    """Return the settings that the options of ``keystead up`` stood for. Each is ``--name`` or ``--name=value``."""
    defaults = flatten_settings(convert_settings({"kmip": {}, "metrics_port": 0}))
    values: dict[SettingPath, Any] = {}
    with suppress(ValueError):  # the text is damaged
        for option, _, text in (word.removeprefix("--").partition("=") for word in shlex.split(options)):
            name = option.replace("-", "_")
            *heading, name = name.split("_", 1) if name.startswith("kmip_") else [name]
            path = (*heading, name)
            if option == "dev" or option.startswith("no-"):
                continue
            if (plural := (*heading, f"{name}s")) in {*defaults, ("kmip", "tls_names")}:
                values.setdefault(plural, []).append(text)
            elif path == ("kmip",):
                values[path] = {}
            elif text != "0" or not name.endswith("port"):  # a port that the system chose is not kept
                is_number = isinstance(defaults.get(path), int) and text.isdecimal()
                values[path] = int(text) if is_number else text or True
    return values


def convert_edits(edits: Mapping[str, Mapping[str, Any]], prefix: str) -> dict[SettingPath, Any]:
    """Return the settings for the edited files of ``keystead up``. ``prefix`` names an additional region."""
    values: dict[SettingPath, Any] = {
        ("overrides", prefix + process, field): value for process in edits for field, value in edits[process].items()
    }
    for name in ("rotation_age", "rotation_operations"):
        if (value := values.pop(("overrides", names.COORDINATOR_SERVICE, name), None)) is not None:
            values[name,] = value
    return values


def describe_for_last_release(values: Mapping[SettingPath, Any]) -> tuple[str, dict[str, dict[str, Any]]]:
    """Return the options of ``keystead up`` and the edits of its files that stand for settings. Ends with 0.14."""
    words, edits = [], dict[str, dict[str, Any]]()
    for path, value in values.items():
        option = f"--{'-'.join(path).replace('_', '-')}"
        if path[0] == "overrides":
            edits.setdefault(path[1], {})[path[2]] = value
        elif path[0] in {"rotation_age", "rotation_operations", "trusted_proxies"}:  # these had no option
            edits.setdefault(_FIELD_BY_SETTING[path[0]][0], {})[path[0]] = value
        elif isinstance(value, list):
            words += [f"{option.removesuffix('s')}={item}" for item in value]
        else:
            words.append(option if value is True or value == {} else f"{option}={value}")
    return shlex.join(words), edits


def find_hidden_setting(path: SettingPath) -> SettingPath | None:
    """Return the setting that generates the field of an override, if there is one."""
    if path[0] != "overrides":
        return None
    if path[2] in {"audit_keep", "request_quotas"}:
        return (path[2],)
    place = (shared.name_service(path[1]), path[2])
    return next((tuple(name.split(".")) for name, field in _FIELD_BY_SETTING.items() if field == place), None)
