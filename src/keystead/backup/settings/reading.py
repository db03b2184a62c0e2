"""Reads the settings of an installation from the files of one of its production hosts."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import msgspec
from msgspec.structs import replace

from keystead.backup.full import recovery_keys
from keystead.backup.settings import value
from keystead.backup.settings.value import InstallationSettings, ServiceSettings
from keystead.backup.state.plan import read_backup_plan
from keystead.core.key_text import normalize_key
from keystead.errors import FormatError, NotFoundError, OperatorError
from keystead.host import service_names as names
from keystead.host.certificate_store import read_certificates, uses_generated_files
from keystead.host.config import production, shared_fields, supervised_settings
from keystead.host.config.reconfigure import find_edits
from keystead.host.config.toml_io import read_fields
from keystead.host.data_directory import RUN_DIRECTORY
from keystead.host.endpoint import read_endpoint_file
from keystead.host.safe_paths import read_regular_file, require_trusted_link
from keystead.host.system import HostDisk
from keystead.host.terminal import print_message
from keystead.primitives import presence
from keystead.primitives.certificates import extract_certificates


def read_settings(root: Path) -> InstallationSettings:
    """Return the settings of the host below a directory; raises OperatorError, OSError."""
    data = _locate(root, production.STATE_DIRECTORY)
    directory = _locate(root, production.CONFIGURATION_DIRECTORY)
    current = production.load_configurations(directory, production.list_configurable_services(data))
    if names.FRONT_END_SERVICE not in current:
        raise NotFoundError(f"there is no production host in {root}", "set one up with keystead init")
    configurations, edits = shared_fields.select_configurations(current), find_edits(current)
    host = configurations[names.FRONT_END_SERVICE].host
    services = {name: _read_service(root, name, configuration, host) for name, configuration in configurations.items()}
    if not _has_service_users(root):  # in a container, the exporter listens on all addresses without any edit
        edits.get(names.METRICS_SERVICE, {}).pop("host", None)
    for name, fields in shared_fields.RESTORED_FIELDS.items():
        if restored := {field: edits[name].pop(field) for field in fields if field in edits.get(name, ())}:
            services[name] = ServiceSettings(restored)
    plan = read_backup_plan(data)
    return InstallationSettings(
        name=urlsplit(read_endpoint_file(data).url).hostname or "",
        host=host,
        services=services,
        certificates=read_certificates(root),
        # With the bucket's credentials, the finder of one backup could fetch all later changes.
        backups=None if plan is None else replace(plan, s3=None),
        recovery_key_fingerprints=recovery_keys.read_writer_keys(data / recovery_keys.KEYS_FILE).fingerprints,
        left_out=(*_list_left_out(root, configurations, services), *_list_local_edits(edits, configurations)),
    )


def add_settings_to_copy(data: Path, copy: Path) -> None:
    """Add the settings of a host to a copy of its data. Keys are backed up even if that fails."""
    directory = production.find_configuration_directory(data)
    if directory is None or not presence.exists(directory / f"{names.FRONT_END_SERVICE}.toml"):
        if presence.exists(data / RUN_DIRECTORY / f"{names.COORDINATOR_SERVICE}.toml"):
            encoded = msgspec.json.encode(supervised_settings.collect_supervised_settings(data))
            HostDisk(copy).write(supervised_settings.SUPERVISED_SETTINGS_FILE, encoded)
        return
    HostDisk(copy).remove(supervised_settings.SUPERVISED_SETTINGS_FILE)  # from before the move to production
    try:
        settings = read_settings(directory.parents[1])
    except (OperatorError, OSError) as error:
        print_message(f"warning: this backup lacks the settings and certificates of the host: {error}")
        return
    value.write_settings_file(copy, settings)


def explain_unreadable_settings(data: Path) -> str:
    """Return why ``add_settings_to_copy`` leaves out the settings of a production host; empty if it does not."""
    directory = production.find_configuration_directory(data)
    if directory is not None and presence.exists(directory / f"{names.FRONT_END_SERVICE}.toml"):
        try:
            read_settings(directory.parents[1])
        except (OperatorError, OSError) as error:
            return str(error)
    return ""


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


def _list_left_out(
    root: Path, configurations: Mapping[str, Any], services: Mapping[str, ServiceSettings]
) -> Iterator[str]:
    for name, configuration in configurations.items():
        for field, paths in list_operator_files(name, configuration).items():
            if field not in services[name].files:
                yield f"{field} of the {name} service, which could not be read from {', '.join(paths)}"
    if presence.exists(_locate(root, production.KEY_STORE_BACKENDS_FILE)):
        yield f"the key store service, which needs the libraries in {production.KEY_STORE_BACKENDS_FILE}"


def _list_local_edits(edits: Mapping[str, Any], configurations: Mapping[str, Any]) -> Iterator[str]:
    for name, fields in edits.items():
        service = name.partition("-")[0]
        carried = {"host", *shared_fields.SHARED_FIELDS.get(service, ()), *value.FILE_FIELDS.get(service, ())}
        source = read_fields(configurations[service]) if service in configurations else {}
        if local := [field for field in fields if field not in carried or fields[field] != source.get(field)]:
            yield f"{', '.join(local)} in {name}.toml"


def _has_service_users(root: Path) -> bool:
    return presence.exists(root / "etc/passwd") and "keystead-metrics" in production.read_unix_accounts(root).users


def _locate(root: Path, path: Path | str) -> Path:
    return root / str(path).lstrip("/")
