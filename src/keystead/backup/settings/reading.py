"""Turns a host's applied settings, and the files that they name, into what a backup or another host gets."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from keystead.backup.full import recovery_keys
from keystead.backup.settings import shared, supervised, value
from keystead.backup.settings.value import InstallationSettings, ServiceSettings
from keystead.backup.state.plan import read_backup_plan
from keystead.core.key_text import normalize_key
from keystead.errors import FormatError, NotFoundError, OperatorError
from keystead.host import service_names as names
from keystead.host.certificate_store import read_certificates, uses_generated_files
from keystead.host.config import applied, older_hosts, production, shared_fields
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.production import ProductionSettings
from keystead.host.data_directory import find_main_data_directory
from keystead.host.safe_paths import read_regular_file, require_trusted_link
from keystead.host.system import HostDisk
from keystead.host.terminal import print_message
from keystead.primitives import presence
from keystead.primitives.certificates import extract_certificates

_CARRIED_AS_CONTENT: Final = frozenset(
    {"identity_tls_cert", "identity_tls_key", "object_store_credentials"}.union(*value.FILE_FIELDS.values())
)


def read_settings(root: Path) -> InstallationSettings:
    """Return the settings of the host below a directory; raises OperatorError, OSError."""
    if not presence.exists(_locate(root, production.CONFIGURATION_DIRECTORY) / f"{names.FRONT_END_SERVICE}.toml"):
        raise NotFoundError(f"there is no production host in {root}", "set one up with keystead init")
    return _describe_host(root, _read_applied(_locate(root, production.STATE_DIRECTORY), ProductionSettings))


def _read_applied[Settings: HostSettings](data: Path, kind: type[Settings]) -> Settings:
    settings = applied.read_record(applied.locate_settings(data).generated, kind)
    # An operator backs up before the migration. Ends with 0.14.
    return settings or older_hosts.read_older_host(data).settings


def _describe_host(root: Path, settings: ProductionSettings) -> InstallationSettings:
    data = _locate(root, production.STATE_DIRECTORY)
    configurations = shared_fields.select_configurations(production.build_configurations(settings))
    host = configurations[names.FRONT_END_SERVICE].host
    services = {name: _read_service(root, name, configuration, host) for name, configuration in configurations.items()}
    values, local = shared.select_shared(shared.list_choices(settings))
    plan = read_backup_plan(data)
    return InstallationSettings(
        chosen=shared.nest_values(values),
        name=settings.known_as,
        host=host,
        services=services | _describe_metrics(values),
        certificates=read_certificates(root),
        # With the bucket's credentials, the finder of one backup could fetch all later changes.
        backups=None if plan is None else replace(plan, s3=None),
        recovery_key_fingerprints=recovery_keys.read_record(data).fingerprints,
        left_out=(
            *_list_unread_files(configurations, services),
            *(f"the setting {'.'.join(path)}" for path in local if path[-1] not in _CARRIED_AS_CONTENT),
        ),
    )


def _describe_metrics(values: Mapping[shared.SettingPath, Any]) -> dict[str, ServiceSettings]:
    """Return the exporter's address as version 0.12 restores it. Ends with 0.14."""
    fields = {"port": values["metrics_port",]} if ("metrics_port",) in values else {}
    fields |= shared.nest_values(values).get("overrides", {}).get(names.METRICS_SERVICE, {})
    return {names.METRICS_SERVICE: ServiceSettings(fields)} if fields else {}


def add_settings_to_copy(data: Path, copy: Path) -> str:
    """Add a host's applied settings to a copy of its data, and return their digest.

    If they cannot be read, the keys are backed up all the same. The digest is then empty, which fails the check.
    """
    try:
        found = _collect_settings(data)
    except (OperatorError, OSError) as error:
        print_message(f"warning: this backup lacks the settings and certificates of the host: {error}")
        return ""
    if found is None:
        return ""
    settings, content = found
    files = [value.SETTINGS_FILE, supervised.SUPERVISED_SETTINGS_FILE]
    own, other = files if isinstance(content, InstallationSettings) else files[::-1]
    HostDisk(copy).remove(other)  # from a restore, or from before the move to production
    HostDisk(copy).write(own, msgspec.json.encode(content))
    return shared.compute_digest(settings)


def explain_unreadable_settings(data: Path) -> str:
    """Return why ``add_settings_to_copy`` leaves out the settings; empty if it does not."""
    try:
        _collect_settings(data)
    except (OperatorError, OSError) as error:
        return str(error)
    return ""


def _collect_settings(data: Path) -> tuple[HostSettings, InstallationSettings | supervised.SupervisedSettings] | None:
    """Return None for a directory on which no service has been set up."""
    main = find_main_data_directory(data)
    generated = applied.locate_settings(main).generated
    if not presence.exists(generated / f"{names.COORDINATOR_SERVICE}.toml"):
        return None
    if generated == production.find_configuration_directory(main):
        host = _read_applied(main, ProductionSettings)
        return host, _describe_host(generated.parents[1], host)
    settings = _read_applied(main, HostSettings)
    return settings, supervised.collect_settings(settings)


def _read_service(root: Path, name: str, configuration: msgspec.Struct, host: str) -> ServiceSettings:
    files = {}
    for field, paths in list_operator_files(name, configuration).items():
        with suppress(OSError, OperatorError, FormatError):  # named in left_out
            files[field] = b"".join(_read_pem_file(_locate(root, path), field) for path in paths)
    if not files.keys() >= set(value.TLS_FIELDS):  # one is of no use without the other
        files = {field: content for field, content in files.items() if field not in value.TLS_FIELDS}
    secret = b""
    if name in value.SECRET_FILES:
        path = getattr(configuration, "object_store_credentials", value.SECRET_FILES[name])
        with suppress(FileNotFoundError):
            secret = _read_file(_locate(root, path))
    address = getattr(configuration, "host", host)
    return ServiceSettings(
        fields=shared_fields.select_shared_fields(name, configuration),
        listens_on="" if address == host else address,
        has_tls=getattr(configuration, "tls_cert", None) is not None,
        files=files,
        secret=secret,
    )


def list_operator_files(name: str, configuration: msgspec.Struct) -> dict[str, list[str]]:
    """Return the paths of the operator's files that a configuration names, by field."""
    if hasattr(configuration, "tls_cert") and uses_generated_files(name, configuration):
        return {}
    paths = {field: getattr(configuration, field) for field in value.FILE_FIELDS.get(name, ())}
    return {field: path if isinstance(path, list) else [path] for field, path in paths.items() if path}


def _read_pem_file(path: Path, field: str) -> bytes:
    content = _read_file(path)
    if field in value.PRIVATE_KEY_FIELDS:
        return content
    # The file may also contain a private key, and every user can read its copy.
    return extract_certificates(normalize_key(content, "CERTIFICATE"))


def _read_file(path: Path) -> bytes:
    # A service could link to another's secret, and would be given that secret on the next host.
    for parent in path.parents:
        require_trusted_link(parent)
    return read_regular_file(path)


def _list_unread_files(configurations: Mapping[str, Any], services: Mapping[str, ServiceSettings]) -> Iterator[str]:
    for name, configuration in configurations.items():
        for field, paths in list_operator_files(name, configuration).items():
            if field not in services[name].files:
                yield f"{field} of the {name} service, which could not be read from {', '.join(paths)}"


def _locate(root: Path, path: Path | str) -> Path:
    return root / str(path).lstrip("/")
