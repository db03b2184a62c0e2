"""Derives a host's settings from the files of 0.12 and earlier, in which operators edited them. It does no I/O."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from keystead.host import builtin_database
from keystead.host import service_names as names
from keystead.host.config import production, schema
from keystead.host.config.host_settings import HostSettings, TlsServerSettings
from keystead.host.config.production import ProductionSettings
from keystead.host.config.settings_file import spell_infinity
from keystead.host.config.toml_io import read_fields, select_non_default_fields

type Configurations = Mapping[str, Any]
type Edits = Mapping[str, Mapping[str, Any]]
"""The fields that differ from the generated ones, for every process."""

_FIELDS_SET_BY_UP: Final = frozenset(
    {
        *("monitoring", "audit_listen", "archiver", "audit_keep", "root_slot", "device", "keeper", "keepers"),
        *("attestation_roots", "key_stores", "partners", "events", "register", "cores", "fetcher", "request_quotas"),
        *("host", "port", "listener", "tls_cert", "tls_key", "most_keys", "object_store_folder", "domain_name"),
        *("names", "authentication", "domain_keys", "domain_directory", "domain_file"),
    }
)
"""``keystead up`` overwrote these and the required fields at each start, and kept the edits of all others."""
_SERVICES_BY_SETTING: Final = {
    "rotation_age": {names.COORDINATOR_SERVICE},
    "rotation_operations": {names.COORDINATOR_SERVICE},
    "trusted_proxies": {names.FRONT_END_SERVICE, names.STORAGE_SERVICE, names.IDENTITY_SERVICE, names.KMIP_SERVICE},
}
"""The fields that had no option, and are settings now."""


def add_edits[Settings: HostSettings](settings: Settings, edits: Edits) -> Settings:
    """Return settings with the same effect. An edit that all processes of a kind share is written once."""
    kinds = {process: process.rpartition("/")[2].partition("-")[0] for process in edits}
    values: dict[str, Any] = {}
    overrides: dict[str, dict[str, Any]] = {}
    for process, fields in edits.items():
        for field, value in fields.items():
            differing = {kinds[other] for other in edits if edits[other].get(field) != value}
            if field in _SERVICES_BY_SETTING and differing.isdisjoint(_SERVICES_BY_SETTING[field]):
                values[field] = tuple(value) if isinstance(value, list) else value
            else:
                key = process if kinds[process] in differing else kinds[process]
                overrides.setdefault(key, {})[field] = value
    return replace(settings, **values, overrides=overrides)


def find_edits_under_up(configuration: msgspec.Struct) -> dict[str, Any]:
    """Return the edits that ``keystead up`` kept in a file or in the table of a region, but not in further regions."""
    is_metrics = isinstance(configuration, schema.MetricsConfiguration)  # whose address had no option
    generated = {field.name for field in msgspec.structs.fields(configuration) if field.required}
    generated |= _FIELDS_SET_BY_UP - ({"host"} if is_metrics else set())
    edits = {name: value for name, value in select_non_default_fields(configuration).items() if name not in generated}
    regions = getattr(configuration, "regions", ())
    return dict(msgspec.to_builtins(edits)) | (find_edits_under_up(regions[0]) if regions else {})


def derive_up_settings(words: Sequence[str], current: Configurations) -> HostSettings:
    """Return the settings of the last ``keystead up``, from its options and the files of its first region.

    The files have the absolute paths. They do not show which services ran, because those of earlier starts stay.
    """
    options: dict[str, list[str]] = {}
    for word in words:
        options.setdefault(word.partition("=")[0], []).append(word.partition("=")[2])

    def read(service: str, field: str, option: str = "") -> Any:  # noqa: ANN401 - of any field
        return getattr(current.get(service), field, None) if not option or option in options else None

    def read_number(option: str) -> int | None:
        return next((int(value) for value in options.get(option, ()) if value.isdecimal()), 0) or None

    module = min(filter(names.is_security_module_name, current), default="")
    front_end, kmip = names.FRONT_END_SERVICE, names.KMIP_SERVICE
    has_archive = read(names.AUTHENTICATION_SERVICE, "archiver")
    values = {
        "host": options.get("--host", [None])[-1],
        "public_name": options.get("--public-name", [None])[-1],
        "tls_names": options.get("--tls-name"),
        "tls_cert": read(front_end, "tls_cert", "--tls-cert"),
        "tls_key": read(front_end, "tls_key", "--tls-cert"),
        "request_quotas": _format_quotas(read(front_end, "request_quotas") or {}),
        "most_keys": read(front_end, "most_keys"),
        "audit_archives": read(names.AUDIT_ARCHIVER_SERVICE, "destinations") if has_archive else None,
        "audit_keep": read(names.AUTHENTICATION_SERVICE, "audit_keep"),
        "identity_names": read(names.IDENTITY_SERVICE, "names"),
        "issuer_hosts": options.get("--issuer-host"),
        "attestation_roots": read(module, "attestation_roots", "--attestation-root"),
        "key_stores": read(names.KEY_STORE_SERVICE, "backing", "--key-stores"),
        "weed": next((path for path in options.get("--weed", ()) if path.startswith("/")), None),
        **{name: f"--{name}" in options for name in ("events", "identity", "storage")},
        **{name: read_number(f"--{name.replace('_', '-')}") for name in ("port", "identity_port", "storage_port")},
        "metrics_port": read_number("--metrics-port"),
        "cores": read_number("--cores"),
    }
    if "--kmip" in options:
        files = {field: read(kmip, field, "--kmip-tls-cert") for field in ("tls_cert", "tls_key")}
        table = {"port": read_number("--kmip-port"), "tls_names": options.get("--kmip-tls-name"), **files}
        values["kmip"] = {name: value for name, value in table.items() if value is not None}
    chosen = {name: value for name, value in values.items() if value is not None}
    return msgspec.convert(chosen, HostSettings, dec_hook=lambda kind, value: kind(value))


def _format_quotas(rates: Mapping[str, float]) -> tuple[str, ...]:
    return tuple(f"{name}={str(rate).removesuffix('.0')}" for name, rate in rates.items())


def derive_production_settings(current: Configurations, certificate_names: Sequence[str]) -> ProductionSettings:
    """Return the settings from which ``init`` and later commands would have generated these files, without edits.

    ``certificate_names`` are those of the front end's generated certificate.
    """
    front_end, region = current[names.FRONT_END_SERVICE], current[names.FRONT_END_SERVICE].regions[0]
    modules = {name: module for name, module in current.items() if names.is_security_module_name(name)}
    devices = {name: current.get(names.format_device_service_name(name)) for name in modules}
    database, has_credentials = _split_database_url(region.repository)
    limited = [entry.request_quotas for entry in current.values() if hasattr(entry, "request_quotas")]
    quotas = {name: rate for name, rate in front_end.request_quotas.items() if all(name in rates for rates in limited)}
    values = _derive_listeners(current) | _derive_other_services(current)
    if certificate_names and front_end.tls_key == str(production.CERTIFICATE_KEY_FILE):
        values["tls_names"] = tuple(certificate_names)
    elif front_end.tls_cert and front_end.tls_key:
        values |= {"tls_cert": Path(front_end.tls_cert), "tls_key": Path(front_end.tls_key)}
    if first := modules.get(min(modules, default="")):
        values |= {"audit_keep": first.audit_keep, "attestation_roots": tuple(map(Path, first.attestation_roots))}
    return ProductionSettings(
        domain=region.domain,
        region=region.region,
        modules={name: module.root_slot == "memory" for name, module in modules.items()},
        devices={
            name: schema.HardwareSecurityModule(device.library, device.token, device.pin_file, device.domain_keys)
            for name, device in devices.items()
            if device
        },
        strict=any(module.strict for module in modules.values()),
        database=database,
        has_database_credentials=has_credentials,
        host=front_end.host,
        port=front_end.port,
        cores=front_end.cores,
        most_keys=front_end.most_keys,
        request_quotas=_format_quotas(quotas),  # an override can add a rate, but cannot remove one
        **values,
    )


def _split_database_url(repository: str) -> tuple[str | None, bool]:
    """Return the URL that the operator gave, and whether each service has credentials of its own for it."""
    if "://" not in repository:
        return None, False
    if builtin_database.is_builtin_url(repository):
        return builtin_database.DATABASE_URL, True
    parameter = f"passfile={production.FRONT_END_DIRECTORY / production.PASSWORD_FILE}"
    return (repository[: -len(parameter) - 1], True) if repository.endswith(parameter) else (repository, False)


def _derive_listeners(current: Configurations) -> dict[str, Any]:
    """Return the settings of the optional services for clients."""
    values: dict[str, Any] = {}
    if storage := current.get(names.STORAGE_SERVICE):
        values |= {"object_store": storage.object_store, "storage_port": storage.port}
    if identity := current.get(names.IDENTITY_SERVICE):
        values |= {"identity": True, "identity_port": identity.port, "identity_names": tuple(identity.names)}
        if identity.tls_cert and identity.tls_key and identity.tls_cert != str(production.IDENTITY_CERTIFICATE_FILE):
            values |= {"identity_tls_cert": Path(identity.tls_cert), "identity_tls_key": Path(identity.tls_key)}
    if kmip := current.get(names.KMIP_SERVICE):
        is_generated = kmip.tls_cert == str(production.locate_public_certificate(names.KMIP_SERVICE))
        certificate, key = (None, None) if is_generated else (Path(kmip.tls_cert), Path(kmip.tls_key))
        values["kmip"] = TlsServerSettings(port=kmip.port, tls_cert=certificate, tls_key=key)
    return values


def _derive_other_services(current: Configurations) -> dict[str, Any]:
    values: dict[str, Any] = {"events": names.EVENT_READER_SERVICE in current}
    if link := current.get(names.HOST_LINK_SERVICE):
        # Hosts of early versions have a link, but no name in their files.
        name = getattr(current.get(names.COORDINATOR_SERVICE), "name", "") or "unnamed"
        values |= {"name": name, "address": link.address}
    if archiver := current.get(names.AUDIT_ARCHIVER_SERVICE):
        values["audit_archives"] = tuple(archiver.destinations)
    if fetcher := current.get(names.JWKS_FETCHER_SERVICE):
        values["issuer_hosts"] = tuple(fetcher.hosts)
    if names.KEY_STORE_SERVICE in current:
        values["key_stores"] = production.KEY_STORE_BACKENDS_FILE
    if (metrics := current.get(names.METRICS_SERVICE)) and metrics.port != production.METRICS_PORT:
        values["metrics_port"] = metrics.port
    return values


def find_production_edits(settings: ProductionSettings, current: Configurations) -> Edits:
    """Return the overrides that turn the generated configurations into the present ones, as far as TOML can say."""
    edits: dict[str, dict[str, Any]] = {}
    for name, generated in production.build_configurations(settings).items():
        expected, actual = read_fields(generated), read_fields(current.get(name, generated))
        edits[name] = {}
        for field, value in actual.items():
            if isinstance(value, dict):
                rates = {key: item for key, item in value.items() if expected[field].get(key) != item}
                edits[name] |= {field: spell_infinity(rates)} if rates else {}
            elif field == "modules":  # the host's own follow its commands
                others = [address for address in value if address not in expected[field]]
                edits[name] |= {field: others} if others else {}
            elif value is not None and value != expected[field]:
                edits[name][field] = value
    return edits
