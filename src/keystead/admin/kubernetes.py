"""Builds the Secrets and ConfigMaps with the files of a new domain, which the chart in ``deploy/helm`` mounts."""

from base64 import b64encode
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from keystead.errors import NotFoundError
from keystead.host import configuration, pods, production, roles
from keystead.host.data_directory import DOMAIN, INSTALLATION, Installation

CONFIGURATION: Final = "keystead-configuration"
DOCUMENTS: Final = "keystead-domain"
CERTIFICATE: Final = "keystead-tls"
IDENTITY_CERTIFICATE: Final = "keystead-identity-tls"
ARCHIVER: Final = "keystead-archiver"
LINK_SUFFIX: Final = "-link"
_MOST_IN_OBJECT: Final = 1_000_000
"""Kubernetes limits an object to 1 MiB."""
_FILLED: Final = "filled"
"""Marks a pod's volume that has received its initial files. Backups of the pods contain it too."""
FIRST_FILES: Final = "first-files"
"""Component label of the Secrets that seed the pods' volumes. They can be deleted afterwards."""


def objects(
    incoming: Path,
    choices: production.Choices,
    decided: Installation,
    certificates: Mapping[str, tuple[bytes, bytes]],
) -> dict[str, Any]:
    """Return a Kubernetes list of Secrets and ConfigMaps with the files of a data directory.

    ``certificates`` maps Secret names to the TLS certificate and key of a client-facing service; the operator creates
    any that are missing. Raises NotFoundError for restored data that does not come from these pods.
    """
    # A domain created by version 0.2 lists only the link of the first authentication service.
    authentication = pods.AUTHENTICATION if _has_link(incoming, pods.SECOND_AUTHENTICATION) else pods.AUTHENTICATION[:1]
    running = pods.running(tuple(choices.modules), identity=choices.identity is not None, authentication=authentication)
    hosts = {role: pods.host_of(role) for role in running}
    if missing := [host for role, host in hosts.items() if not _has_link(incoming, role)]:
        raise NotFoundError(
            f"{incoming} has no key for the link of {', '.join(missing)}",
            "restore a backup taken by the chart, and give the options with which its domain was created",
        )
    configurations = pods.configurations(choices, authentication)
    texts = {f"{name}.toml": configuration.dump(one) for name, one in configurations.items()}
    # For operators' commands, which run in the coordinator's pod.
    here = replace(decided, repository=choices.repository(roles.COORDINATOR))
    texts |= {
        str(INSTALLATION): configuration.dump(here),
        roles.ROSTER: configuration.dump(roles.Roster([*choices.modules])),
    }
    archiver = incoming / roles.AUDIT
    if choices.audit_archives:
        texts[production.ARCHIVER_KEY.name] = (archiver / f"{roles.OPERATOR_KEY}.pub").read_text()
    items = [
        _object("ConfigMap", CONFIGURATION, data=texts),
        *_documents(_files(incoming / DOMAIN)),
        *(
            _first_files(host, _files(incoming / pods.service_of(role)))
            if role in {*choices.modules, *pods.AUTHENTICATION}
            else _secret(host, _files(incoming / role))
            for role, host in hosts.items()
        ),
        *(
            _secret(f"{host}{LINK_SUFFIX}", _files((incoming / roles.link_key_file(host)).parent))
            for host in hosts.values()
        ),
    ]
    if choices.audit_archives:
        items.append(_secret(ARCHIVER, _files(archiver)))
    for name, certificate in certificates.items():
        public, private = map(_encoded, certificate)
        items.append(_secret(name, {"tls.crt": public, "tls.key": private}, "kubernetes.io/tls"))
    return {"apiVersion": "v1", "kind": "List", "items": items}


def _has_link(incoming: Path, role: str) -> bool:
    return (incoming / roles.link_key_file(pods.host_of(role))).exists()


def _documents(files: Mapping[str, str]) -> list[dict[str, Any]]:
    """Split the domain's documents over as many ConfigMaps as they need. The chart mounts up to ten."""
    parts: list[dict[str, str]] = [{}]
    size = 0
    for name, content in files.items():
        size += len(content)
        if size > _MOST_IN_OBJECT:
            parts.append({})
            size = len(content)
        parts[-1][name] = content
    names = [DOCUMENTS, *(f"{DOCUMENTS}-{number}" for number in range(2, len(parts) + 1))]
    return [_object("ConfigMap", name, binaryData=part) for name, part in zip(names, parts, strict=True)]


def _first_files(host: str, files: Mapping[str, str]) -> dict[str, Any]:
    """Return the Secret that seeds a pod's volume.

    All pods of a workload see it, so each file name is prefixed with the host's name.
    """
    named = {f"{host}.{name}": content for name, content in files.items()}
    found = _secret(f"{host}-{FIRST_FILES}", named)
    found["metadata"]["labels"]["app.kubernetes.io/component"] = FIRST_FILES
    return found


def _secret(name: str, files: Mapping[str, str], kind: str = "Opaque") -> dict[str, Any]:
    return _object("Secret", name, type=kind, data=files)


def _object(kind: str, name: str, **content: object) -> dict[str, Any]:
    labels = {"app.kubernetes.io/name": "keystead"}
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "labels": labels}, **content}


def _files(directory: Path) -> dict[str, str]:
    paths = [path for path in sorted(directory.iterdir()) if path.is_file() and path.name != _FILLED]
    return {path.name: _encoded(path.read_bytes()) for path in paths}


def _encoded(content: bytes) -> str:
    return b64encode(content).decode()
