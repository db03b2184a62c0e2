"""Lists what a production host still lacks. None of this keeps keys from being used, so only ``--check`` fails."""

from collections.abc import Iterator
from pathlib import Path

import msgspec

from keystead.admin.backup.advice import suggest_proved_backup
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.provision import existing_host
from keystead.admin.provision.changes import disk_encryption, operator_keys
from keystead.errors import OperatorError
from keystead.host import service_names
from keystead.host.advice import format_command
from keystead.host.config import production
from keystead.host.endpoint import SEPARATE_USERS_ISOLATION, Endpoint


class MissingItem(msgspec.Struct, frozen=True):
    """Something that a production host lacks, in the JSON output."""

    name: str
    """``tls``, ``disk-encryption``, ``backup``, ``audit-archive`` or ``operator-key``."""
    what: str
    next_step: str


def list_missing_items(data: Path, endpoint: Endpoint, *, has_proved_backup: bool) -> list[MissingItem]:
    """Return the items that the host of an absolute data directory lacks; none unless it is a production host."""
    configuration = production.find_configuration_directory(data)
    if endpoint.isolation != SEPARATE_USERS_ISOLATION or configuration is None:
        return []
    root = configuration.parents[1]
    missing = []
    if not endpoint.url.startswith("https:"):
        command = format_command("host", "endpoint", "--host", "0.0.0.0", "--tls-name", "NAME", root=root)  # noqa: S104
        missing.append(MissingItem("tls", "there is no TLS, so only clients on this host can connect", command))
    if exposure := disk_encryption.describe_exposure(data):
        missing.append(MissingItem("disk-encryption", exposure, disk_encryption.suggest_encryption(root)))
    if not has_proved_backup:
        what = "no backup has been proved to restore, so the keys can be lost with this host"
        missing.append(MissingItem("backup", what, suggest_proved_backup(data)))
    has_archiver = (configuration / f"{service_names.AUDIT_ARCHIVER_SERVICE}.toml").exists()
    if not has_archiver and not existing_host.is_in_containers(root):  # which have no archiver
        what = "there is no audit archive, so the audit trails fill this disk and are lost with it"
        command = format_command("host", "add-service", "audit", "--audit-archive", "DIRECTORY-OR-URL", root=root)
        missing.append(MissingItem("audit-archive", what, command))
    return [*missing, *_find_operator_keys(data, root)]


def _find_operator_keys(data: Path, root: Path) -> Iterator[MissingItem]:
    try:
        state = read_domain(DomainDocumentLocation(data=data)).state
    except OperatorError:  # reported among the warnings
        return
    for key in operator_keys.list_keys_on_host(data, state, root):
        removing = format_command("host", "remove-operator-key", key, "--copy-sha256", "DIGEST", root=root)
        yield MissingItem(
            "operator-key",
            f"the operator key {key} is still on this host, so a thief of the host can change the domain",
            "copy it to another computer, run sha256sum on the copy, and let this command test the copy before it "
            f"deletes the key: {removing}",
        )
