"""Builds the Secrets and ConfigMaps with the files of a new domain, which the chart in ``deploy/helm`` mounts."""

import json
import re
from base64 import b64encode
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from keystead.errors import NotFoundError
from keystead.host import service_names
from keystead.host.config import pods, production, toml_io
from keystead.host.data_directory import DOMAIN_DIRECTORY, INSTALLATION_FILE, Installation
from keystead.primitives import presence
from keystead.primitives.server_certificates import Authority, find_anchor

SETTINGS_CONFIG_MAP_NAME: Final = "keystead-configuration"
DOMAIN_CONFIG_MAP_NAME: Final = "keystead-domain"
TLS_SECRET_NAME: Final = "keystead-tls"  # noqa: S105 - not a secret
IDENTITY_TLS_SECRET_NAME: Final = "keystead-identity-tls"  # noqa: S105 - not a secret
TLS_SERVER_SECRET_NAME: Final = "keystead-{service}-tls"  # noqa: S105 - not a secret
ARCHIVER_SECRET_NAME: Final = "keystead-archiver"  # noqa: S105 - not a secret
LINK_SERVICE_SECRET_SUFFIX: Final = "-link"  # noqa: S105 - not a secret
_MAX_OBJECT_CHARACTERS: Final = 1_000_000
"""Kubernetes limits an object to 1 MiB. This is a multiple of four, so that Base64 can be split here."""
_FILE_WITH_COUNT_OF_DOMAIN_DOCUMENTS: Final = "domain-size.json"
"""File with the number of domain documents and ConfigMaps, so that the chart and pods can check for missing ones."""
_VOLUME_INITIALIZED_MARKER: Final = "filled"
"""Marks a pod's volume that has received its initial files. Backups of the pods contain it too."""
INITIAL_FILES_LABEL: Final = "first-files"
"""Component label of the Secrets that seed the pods' volumes. They can be deleted afterwards."""


def build_objects(
    incoming: Path,
    settings: production.ProductionSettings,
    installation: Installation,
    certificates: Mapping[str, tuple[bytes, bytes]],
) -> dict[str, Any]:
    """Return a Kubernetes list of Secrets and ConfigMaps with the files of a data directory.

    ``certificates`` maps Secret names to the TLS certificate and key of a client-facing service. The administrator must
    create any TLS Secret that is not in it.

    Raises NotFoundError if the directory lacks a pod's host key, for example because it was restored from a backup of
    another kind of deployment.
    """
    # A domain created by version 0.2 has no host key for the second authentication service's pod, so it runs only the
    # first.
    authentication = (
        pods.AUTHENTICATION_SERVICES
        if _has_host_key(incoming, pods.STANDBY_AUTHENTICATION_SERVICE)
        else pods.AUTHENTICATION_SERVICES[:1]
    )
    running = pods.list_pod_services(tuple(settings.modules), settings, authentication)
    hosts = {service: pods.format_host_name(service) for service in running}
    if missing := [host for service, host in hosts.items() if not _has_host_key(incoming, service)]:
        raise NotFoundError(
            f"{incoming} was not created for these pods, and lacks their host keys: {', '.join(missing)}",
            "restore a backup of a Helm deployment, and use the same options as for the original 'keystead init'",
        )
    configurations = pods.build_configurations(settings, authentication)
    texts = {f"{name}.toml": toml_io.dump(content) for name, content in configurations.items()}
    # For operators' commands, which run in the coordinator's pod.
    for_coordinator = replace(installation, repository=settings.locate_repository(service_names.COORDINATOR_SERVICE))
    texts |= {
        str(INSTALLATION_FILE): toml_io.dump(for_coordinator),
        service_names.MODULE_LIST_FILE: toml_io.dump(service_names.SecurityModuleNames([*settings.modules])),
    }
    archiver = incoming / service_names.AUDIT_ARCHIVER_SERVICE
    if settings.audit_archives:
        texts[production.ARCHIVER_PUBLIC_KEY_FILE.name] = (
            archiver / f"{service_names.OPERATOR_KEY_FILE}.pub"
        ).read_text()
    items = [
        *build_config_maps(incoming, texts),
        *(
            _build_secret(
                f"{host}{LINK_SERVICE_SECRET_SUFFIX}",
                _read_files_as_base64((incoming / service_names.locate_key_of_other_host(host)).parent),
            )
            for host in hosts.values()
        ),
    ]
    for service, host in hosts.items():
        if service in {*settings.modules, *pods.AUTHENTICATION_SERVICES}:
            items += _build_secrets_with_initial_files(host, _read_initial_files(incoming, service))
        else:
            items.append(_build_secret(host, _read_files_as_base64(incoming / service)))
    if settings.audit_archives:
        items.append(_build_secret(ARCHIVER_SECRET_NAME, _read_files_as_base64(archiver)))
    items += [build_tls_secret(name, certificate) for name, certificate in certificates.items()]
    return {"apiVersion": "v1", "kind": "List", "items": items}


def issue_https_certificates(names: Sequence[str], now: int, *, has_identity: bool) -> dict[str, tuple[bytes, bytes]]:
    """Return chains and keys from one authority, by the name of their Secret; none without names.

    An authority signs only once. So an identity service that may be added later gets its certificate now, provided
    that one of the names reveals the namespace.
    """
    if not names:
        return {}
    host = pods.format_host_name(service_names.IDENTITY_SERVICE)
    in_cluster = [name.replace("keystead", host, 1) for name in names if re.match(r"keystead\.[^.]+\.svc\b", name)]
    authority = Authority.generate(now)
    pairs = {TLS_SECRET_NAME: authority.issue(names, now)}
    if has_identity or in_cluster:
        pairs[IDENTITY_TLS_SECRET_NAME] = authority.issue(tuple(dict.fromkeys((*names, *in_cluster, host))), now)
    return {secret: (pair.chain, pair.key) for secret, pair in pairs.items()}


def build_config_maps(data: Path, texts: Mapping[str, str]) -> list[dict[str, Any]]:
    """Return the ConfigMap with these configuration files, and those with the documents of a data directory."""
    documents = _read_files_as_base64(data / DOMAIN_DIRECTORY)
    domain_maps = _build_domain_config_maps(documents)
    size = json.dumps({"documents": len(documents), "config_maps": len(domain_maps)})
    texts = {**texts, _FILE_WITH_COUNT_OF_DOMAIN_DOCUMENTS: size}
    return [_build_object("ConfigMap", SETTINGS_CONFIG_MAP_NAME, data=texts), *domain_maps]


def build_secret_from_files(name: str, files: Mapping[str, bytes]) -> dict[str, Any]:
    """Return a Secret."""
    kind = "kubernetes.io/tls" if {"tls.crt", "tls.key"} <= files.keys() else "Opaque"
    return _build_secret(name, {file: _encode_base64(content) for file, content in files.items()}, kind)


def build_first_files(service: str, files: Mapping[str, bytes]) -> list[dict[str, Any]]:
    """Return the Secrets that fill the volume of a service."""
    encoded = {file: _encode_base64(content) for file, content in files.items()}
    return _build_secrets_with_initial_files(pods.format_host_name(service), encoded)


def list_mount_options(items: Sequence[Mapping[str, Any]]) -> list[str]:
    """Return the options for Helm without which the pods would mount only some of these objects."""
    names = "\n".join(item["metadata"]["name"] for item in items)
    options = []
    for value, stem in {"domainConfigMaps": DOMAIN_CONFIG_MAP_NAME, "firstFilesSecrets": INITIAL_FILES_LABEL}.items():
        if numbers := re.findall(rf"{stem}-(\d+)", names):
            options += ["--set", f"{value}={max(map(int, numbers))}"]
    return options


def renumber_modules(data: Path, modules: Sequence[str]) -> tuple[str, ...]:
    """Number the modules' directories from 1 to match the chart's pods. After a recovery they have other numbers."""
    names = service_names.list_initial_modules(len(modules))
    for name, former in zip(names, modules, strict=True):
        if name != former and presence.is_dir(data / former):
            (data / former).rename(data / name)
    return names


def build_objects_of_added_service(
    service: str,
    texts: Mapping[str, str],
    service_files: Mapping[str, bytes],
    link_files: Mapping[str, bytes],
    certificate: tuple[bytes, bytes],
) -> list[dict[str, Any]]:
    """Return the objects that add a TLS server to an installation.

    ``texts`` must be the whole configuration, because a server-side apply removes the files that it leaves out.
    """
    host = pods.format_host_name(service)
    secrets = {host: service_files, f"{host}{LINK_SERVICE_SECRET_SUFFIX}": link_files}
    return [
        *(build_secret_from_files(secret, files) for secret, files in secrets.items()),
        build_tls_secret(TLS_SERVER_SECRET_NAME.format(service=service), certificate),
        # Last, because a repeated command takes the service's configuration as the sign that its Secrets exist.
        _build_object("ConfigMap", SETTINGS_CONFIG_MAP_NAME, data=texts),
    ]


def build_tls_secret(name: str, certificate: tuple[bytes, bytes]) -> dict[str, Any]:
    """Return the Secret with a certificate and its key."""
    public, private = map(_encode_base64, certificate)
    data = {"tls.crt": public, "tls.key": private}
    if anchor := find_anchor(certificate[0]):
        data["ca.crt"] = _encode_base64(anchor)
    return _build_secret(name, data, "kubernetes.io/tls")


def _has_host_key(incoming: Path, service: str) -> bool:
    return presence.exists(incoming / service_names.locate_key_of_other_host(pods.format_host_name(service)))


def _build_domain_config_maps(files: Mapping[str, str]) -> list[dict[str, Any]]:
    """Split the domain's documents over as many ConfigMaps as they need."""
    parts: list[dict[str, str]] = [{}]
    size = 0
    for name, content in files.items():
        entry_size = len(content) + 2 * len(name)  # server-side apply repeats each name in managedFields
        size += entry_size
        if size > _MAX_OBJECT_CHARACTERS:
            parts.append({})
            size = entry_size
        parts[-1][name] = content
    names = [DOMAIN_CONFIG_MAP_NAME, *(f"{DOMAIN_CONFIG_MAP_NAME}-{number}" for number in range(2, len(parts) + 1))]
    return [_build_object("ConfigMap", name, binaryData=part) for name, part in zip(names, parts, strict=True)]


def _read_initial_files(incoming: Path, service: str) -> dict[str, str]:
    """Return a pod's files. The standby authentication service gets those of the first one, except for its own."""
    files = _read_files_as_base64(incoming / pods.get_canonical_service_name(service))
    if presence.is_dir(incoming / service):
        files |= _read_files_as_base64(incoming / service)
    return files


def _build_secrets_with_initial_files(host: str, files: Mapping[str, str]) -> list[dict[str, Any]]:
    """Return the Secrets with the initial files for a pod's volume. Files that do not fit into the first are split.

    All pods of a workload mount them, so each file name contains the name of the host that it is for.
    """
    whole = dict(files)
    pieces: list[tuple[str, str]] = []
    while sum(map(len, whole.values())) > _MAX_OBJECT_CHARACTERS:
        largest = max(whole, key=lambda name: len(whole[name]))
        content = whole.pop(largest)
        starts = range(0, len(content), _MAX_OBJECT_CHARACTERS)
        pieces += [(largest, content[start : start + _MAX_OBJECT_CHARACTERS]) for start in starts]
    if pieces:
        whole[pods.PIECE_INDEX_FILE] = _encode_base64(json.dumps([name for name, _ in pieces]).encode())
    first_name = f"{host}-{INITIAL_FILES_LABEL}"
    secrets = [_build_secret(first_name, {f"{host}.{name}": content for name, content in whole.items()})]
    for number, (_, piece) in enumerate(pieces, start=2):
        file = pods.PIECE_FILE.format(number=number, host=host)
        secrets.append(_build_secret(f"{first_name}-{number}", {file: piece}))
    for secret in secrets:
        secret["metadata"]["labels"]["app.kubernetes.io/component"] = INITIAL_FILES_LABEL
    return secrets


def _build_secret(name: str, files: Mapping[str, str], kind: str = "Opaque") -> dict[str, Any]:
    return _build_object("Secret", name, type=kind, data=files)


def _build_object(kind: str, name: str, **content: object) -> dict[str, Any]:
    labels = {"app.kubernetes.io/name": "keystead"}
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "labels": labels}, **content}


def _read_files_as_base64(directory: Path) -> dict[str, str]:
    paths = [
        path
        for path in sorted(directory.iterdir())
        if presence.is_file(path) and path.name != _VOLUME_INITIALIZED_MARKER
    ]
    return {path.name: _encode_base64(path.read_bytes()) for path in paths}


def _encode_base64(content: bytes) -> str:
    return b64encode(content).decode()
