"""The Secrets and the configuration of an installation, as a backup holds them."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import msgspec

from keystead.admin.backup.common.predecessors import read_predecessors
from keystead.admin.backup.pods import keys
from keystead.admin.common import kubernetes
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.backup.full import recovery_keys
from keystead.backup.state.state_files import decode_state_file
from keystead.bootstrap.pod.volumes import read_files, write_files
from keystead.core.domain.backup_secrets import is_recovery_member_in_use
from keystead.errors import NotFoundError
from keystead.host import service_names
from keystead.host.config import pods
from keystead.output.result import Dialog
from keystead.primitives import age, presence
from keystead.primitives.digest import sha256

OBJECTS_FILE: Final = "kubernetes.json"
_MOUNT_DIRECTORY: Final = Path("objects")
_SERVICES_WITH_SECRETS: Final = (service_names.COORDINATOR_SERVICE, service_names.FRONT_END_SERVICE)


@dataclass(frozen=True)
class Objects:
    """The files of the ConfigMap, and of each Secret by its name."""

    configuration: dict[str, bytes]
    secrets: dict[str, dict[str, bytes]] = field(repr=False)

    @property
    def digest(self) -> bytes:
        """A value that changes with any of the files."""
        return sha256(msgspec.json.encode(self, order="sorted"))


def read_mounted_objects(root: Path) -> Objects:
    """Return the objects in the writer's container; raises NotFoundError if a restore would lack one."""
    found = {path.name: files for path in (root / _MOUNT_DIRECTORY).iterdir() if (files := read_files(path))}
    hosts = [pods.format_host_name(service) for service in _SERVICES_WITH_SECRETS]
    links = [host + kubernetes.LINK_SERVICE_SECRET_SUFFIX for host in hosts]
    if missing := {kubernetes.SETTINGS_CONFIG_MAP_NAME, kubernetes.TLS_SECRET_NAME, *hosts, *links} - found.keys():
        raise NotFoundError(
            f"the namespace has lost {', '.join(sorted(missing))}", "put that back, or restore a backup"
        )
    return Objects(found.pop(kubernetes.SETTINGS_CONFIG_MAP_NAME), found)


def store_objects(copy: Path, objects: Objects) -> None:
    """Add the objects to a backup. Keys also get their places in a data directory, where other commands find them."""
    write_files(copy, {OBJECTS_FILE: msgspec.json.encode(objects)})
    for service in (*_SERVICES_WITH_SECRETS, *pods.OPTIONAL_POD_SERVICES):
        write_files(copy / service, objects.secrets.get(pods.format_host_name(service), {}))
    for name, files in objects.secrets.items():
        if name.endswith(kubernetes.LINK_SERVICE_SECRET_SUFFIX):
            host = name.removesuffix(kubernetes.LINK_SERVICE_SECRET_SUFFIX)
            write_files(copy / service_names.locate_key_of_other_host(host).parent, files)


def read_stored_objects(data: Path) -> Objects | None:
    """Return the objects in a restored directory; None if it is from another kind of backup."""
    file = data / OBJECTS_FILE
    return decode_state_file(OBJECTS_FILE, file.read_bytes(), Objects) if presence.exists(file) else None


def prepare_backups(data: Path, identities: Sequence[age.Identity]) -> dict[str, Any]:
    """Pin these recovery keys in the directories that become first files, and return the writer's Secret."""
    states = (token.state for _, token in read_domain(DomainDocumentLocation(data=data)).iter_verified_tokens())
    # The first backup is taken before the operators can mark that member as offline again.
    recipients = recovery_keys.WriterKeys(root_secrets=False if is_recovery_member_in_use(states) else None)
    for identity in identities:
        recipients = recovery_keys.add_recipient(recipients, identity)
    secret = keys.WriterSecret(recipients, predecessors=read_predecessors(data))
    for directory in (*presence.glob(data, "module-*"), data / service_names.AUTHENTICATION_SERVICE):
        keys.write_pin(directory, secret.build_pin(directory.name))
    return build_writer_secret(secret)


def build_writer_secret(secret: keys.WriterSecret) -> dict[str, Any]:
    """Return the Kubernetes object."""
    return kubernetes.build_secret_from_files(keys.SECRET_NAME, {keys.SECRET_FILE: msgspec.json.encode(secret)})


def load_recovery_key(file: Path, dialog: Dialog) -> age.Identity:
    """Read or create a recovery key, and say where it belongs; raises OperatorError."""
    identity = recovery_keys.load_or_create_recovery_key(file)
    warn_about_recovery_key(file, dialog)
    return identity


def warn_about_recovery_key(file: Path, dialog: Dialog) -> None:
    """Say what a recovery key opens, and where it belongs."""
    dialog.report_progress(
        f"keep two copies of {file} outside the cluster, and apart from the backups",
        "no backup can be restored without it. It opens everything in the backups, without a quorum",
    )
