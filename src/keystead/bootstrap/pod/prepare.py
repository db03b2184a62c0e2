"""Prepares a pod at each start. Secrets and ConfigMaps are mounted below ``seed``, and volumes below ``volumes``."""

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from keystead import __version__
from keystead.backup.state.state_files import SETTINGS_FILE
from keystead.bootstrap.pod import volumes
from keystead.bootstrap.pod.waiting import wait_for
from keystead.errors import UsageError
from keystead.host import service_names
from keystead.host.config import pods, production, schema, toml_io
from keystead.host.config.pod_values import MAIN_CONFIGURATION_NAME, FetcherValues, PodValues, configure_pod
from keystead.host.data_directory import INSTALLATION_FILE
from keystead.primitives import presence

_CONFIGURATION: Final = production.CONFIGURATION_DIRECTORY.relative_to("/")
_RUNTIME: Final = production.RUNTIME_DIRECTORY.relative_to("/")
_SOCKET_DIRECTORIES: Final = (
    *("link", "audit", "archiver", "events", "fetcher", "metrics", "backup"),
    production.SOCKET_DIRECTORY_FOR_IAM_AUDIT,
)
_COORDINATOR_SECRET_DIRECTORY: Final = Path("/etc/keystead-coordinator")
_FETCHER_AUTHORITIES_FILE: Final = "fetcher-authorities.pem"


def decode_values(text: str) -> PodValues:
    """Parse what the chart passes; raises UsageError."""
    try:
        return msgspec.json.decode(text, type=PodValues)
    except msgspec.DecodeError as error:
        raise UsageError(
            f"the chart's values do not fit Keystead {__version__}: {error}", "use the chart and image of one version"
        ) from None


def prepare_pod(root: Path, service: str, values: PodValues, has_run_before: Callable[[str], bool]) -> msgspec.Struct:
    """Write the configuration and prepare the volumes; return the service's configuration. Raises OperatorError."""
    initial = volumes.read_files(root / "seed/configuration")
    files: dict[str, Any] = configure_pod(service, values, initial)
    _copy_link_key(root, pods.format_host_name(service))
    volumes.fill_domain_volume(root / "volumes/domain", root / "seed/domain", initial.get("domain-size.json"))
    _prepare_state(root, service, values, files[INSTALLATION_FILE.stem].domain, has_run_before)
    _prepare_backups(root, values)
    for name in (pods.get_canonical_service_name(service), *_SOCKET_DIRECTORIES):
        volumes.create_directory(root / _RUNTIME / name)

    # A configuration can name files that an operator has added to the ConfigMap, such as certificates.
    volumes.write_files(root / _CONFIGURATION, initial, public=True)
    if service_names.AUDIT_ARCHIVER_SERVICE in files:
        _prepare_archiver(root)
    if service_names.EVENT_READER_SERVICE in files:
        volumes.share_with_sidecar(root / "volumes/state/events")
    if values.fetcher and (fetcher := files.get(service_names.JWKS_FETCHER_SERVICE)):
        files[service_names.JWKS_FETCHER_SERVICE] = _add_authorities(root, fetcher, values.fetcher)
    main: msgspec.Struct = files[MAIN_CONFIGURATION_NAME]
    files |= dict.fromkeys((service, pods.get_canonical_service_name(service)), main)
    texts = {f"{name}.toml": toml_io.dump(content).encode() for name, content in files.items()}
    volumes.write_files(root / _CONFIGURATION, texts, public=True)

    for name in ("role.toml", "link.toml"):  # for "keystead health"
        _create_link(root / _RUNTIME / name, production.CONFIGURATION_DIRECTORY / name)
    if service == service_names.COORDINATOR_SERVICE:
        _prepare_coordinator_volume(root)
        _link_data_directory(root / _RUNTIME / "data", service_names.list_initial_modules(values.modules))
    return main


def _copy_link_key(root: Path, host: str) -> None:
    """Copy this pod's key from those of its workload, which no other container sees."""
    source = root / "seed/links" / f"{host}.{service_names.OPERATOR_KEY_FILE}"
    key = wait_for(f"the Secret {host}-link ({pods.ADMISSION_ADVICE})", source.read_bytes)
    _write_sidecar_key(root / "volumes/link", key)


def _write_sidecar_key(volume: Path, key: bytes) -> None:
    volumes.write_files(volume, {service_names.OPERATOR_KEY_FILE: key})
    (volume / service_names.OPERATOR_KEY_FILE).chmod(0o640)  # the sidecar is another user


def _prepare_state(
    root: Path, service: str, values: PodValues, domain: str, has_run_before: Callable[[str], bool]
) -> None:
    volume, secrets = root / "volumes/state", root / "seed/state"
    if service_names.is_security_module_name(service):
        volumes.fill_state_volume(volume, secrets, service, domain, has_run_before, has_peer=True)
    elif service in pods.AUTHENTICATION_SERVICES:
        has_twin = values.authentication_replicas > 1
        volumes.fill_state_volume(volume, secrets, service, domain, has_run_before, has_peer=has_twin)
        volumes.write_files(volume, volumes.read_files(root / "seed/password"))
    else:  # the volume is in memory
        volumes.write_files(volume, volumes.read_files(secrets))


def _prepare_backups(root: Path, values: PodValues) -> None:
    for volume in presence.glob(
        root, "volumes/backup-*"
    ):  # a kubelet would create it with a mode that lets every user write
        volumes.create_directory(volume / "private", 0o700)
    if not values.backups:  # the coordinator would go on shipping to its last target
        (root / "volumes/domain" / service_names.COORDINATOR_SERVICE / SETTINGS_FILE).unlink(missing_ok=True)


def _prepare_archiver(root: Path) -> None:
    """Create the archiver's directory and key. Only this pod's service checks the key, so it need not last."""
    volumes.share_with_sidecar(root / "volumes/state/archiver")
    public, private = volumes.generate_key_files(service_names.AUDIT_ARCHIVER_SERVICE).values()
    _write_sidecar_key(root / "volumes/archiver-key", private)
    volumes.write_files(root / _CONFIGURATION, {production.ARCHIVER_PUBLIC_KEY_FILE.name: public}, public=True)


def _add_authorities(
    root: Path, configuration: schema.IssuerKeyFetcherConfiguration, values: FetcherValues
) -> schema.IssuerKeyFetcherConfiguration:
    if not values.authority and not values.authority_files:
        return configuration
    files = filter(None, (configuration.authorities, *values.authority_files))
    bundle = b"\n".join((values.authority.encode(), *((root / file.lstrip("/")).read_bytes() for file in files)))
    volumes.write_files(root / _CONFIGURATION, {_FETCHER_AUTHORITIES_FILE: bundle}, public=True)
    return replace(configuration, authorities=str(production.CONFIGURATION_DIRECTORY / _FETCHER_AUTHORITIES_FILE))


def _prepare_coordinator_volume(root: Path) -> None:
    """Create the coordinator's directory. The files of its Secret stay in memory, and are only linked."""
    volumes.create_directory(root / "volumes/domain" / pods.CONTACTS_DIRECTORY.name)
    directory = root / "volumes/domain" / service_names.COORDINATOR_SERVICE
    volumes.create_directory(directory, 0o700)
    for path in (root / "volumes/state").iterdir():
        _create_link(directory / path.name, _COORDINATOR_SECRET_DIRECTORY / path.name)


def _link_data_directory(data: Path, modules: Iterable[str]) -> None:
    """Create what operators' commands take as the data directory."""
    (data / "run").mkdir(parents=True, exist_ok=True)
    sockets = production.RUNTIME_DIRECTORY
    links = {
        "installation.toml": production.CONFIGURATION_DIRECTORY / "installation.toml",
        "modules.toml": production.CONFIGURATION_DIRECTORY / "modules.toml",
        "domain": production.DOMAIN_DIRECTORY,
        "coordinator": production.STATE_DIRECTORY / "coordinator",  # whose key submits what a quorum has signed
        "run/coordinator.sock": sockets / "coordinator" / "socket",
        **{f"run/{name}.sock": sockets / "link" / pods.format_host_name(name) / name for name in modules},
    }
    for name, target in links.items():
        _create_link(data / name, target)


def _create_link(path: Path, target: Path) -> None:
    if not presence.is_symlink(path) and not presence.exists(path):
        path.symlink_to(target)
