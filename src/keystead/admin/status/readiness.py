"""Lists what a production host still lacks. None of this keeps keys from being used, so only ``--check`` fails."""

import shlex
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from keystead.admin.backup.common.advice import suggest_proved_backup
from keystead.admin.backup.common.time_limit import call_in_time
from keystead.admin.common.finding import Finding, Severity
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.provision.changes import disk_encryption, operator_keys
from keystead.admin.provision.changes.settings_report import find_settings_problems
from keystead.admin.provision.setup import root_key
from keystead.admin.provision.setup.archive_directories import list_archive_directories
from keystead.admin.status.weak_trust import find_weak_trust
from keystead.errors import OperatorError, PeerUnavailable
from keystead.host import compose, service_names, volumes
from keystead.host.advice import format_command
from keystead.host.config import production
from keystead.host.config.applied import read_declarations
from keystead.host.endpoint import SEPARATE_USERS_ISOLATION, Endpoint
from keystead.host.layout import format_compose_command
from keystead.primitives import presence


def find_missing_items(data: Path, endpoint: Endpoint, *, has_proved_backup: bool) -> Iterator[Finding]:
    """Yield the items that the host of an absolute data directory lacks. Most concern only a production host."""
    yield from find_settings_problems(data)
    configuration = production.find_configuration_directory(data)
    if endpoint.isolation != SEPARATE_USERS_ISOLATION or configuration is None:
        return
    root = configuration.parents[1]
    if not endpoint.url.startswith("https:"):
        command = format_command("host", "endpoint", "--host", "0.0.0.0", "--tls-name", "NAME", root=root)  # noqa: S104
        what = "there is no TLS, so only clients on this host can connect"
        yield Finding("production-tls", Severity.MISSING, what, command)
    if exposure := disk_encryption.describe_exposure(data):
        step = disk_encryption.suggest_encryption(root)
        yield Finding("production-disk-encryption", Severity.MISSING, exposure, step)
    if not has_proved_backup:
        what = "no backup has been proved to restore, so the keys can be lost with this host"
        yield Finding("production-backup", Severity.MISSING, what, suggest_proved_backup(data))
    if command := _suggest_archiving(configuration, root):
        what = "there is no audit archive, so the audit trails fill this disk and are lost with it"
        yield Finding("production-audit-archive", Severity.MISSING, what, command)
    elif archives := _list_archives_if_all_on_host(data, configuration):
        what = f"the audit archive {archives[0]} is on the data's disk or in memory, so it is lost with the trails"
        step = f"copy its files to another disk or a share, with their owners, and mount that at {archives[0]}"
        yield Finding("production-archive-on-host", Severity.MISSING, what, step)
    yield from find_lax_modules(data, configuration)
    yield from find_weak_trust(configuration)
    yield from _find_operator_keys(data, root)
    yield from _find_root_access_keys(data)


def _suggest_archiving(configuration: Path, root: Path) -> str:
    """Return the command that the archiving of the audit trails still needs, if any."""
    if not presence.exists(configuration / f"{service_names.AUDIT_ARCHIVER_SERVICE}.toml"):
        return format_command("host", "add-service", "audit", "--audit-archive", "DIRECTORY-OR-URL", root=root)
    sockets = production.RUNTIME_DIRECTORY / production.SOCKET_DIRECTORY_FOR_IAM_AUDIT
    if compose.has_shipped_file() and not any(
        presence.glob(sockets, "*.sock", skips_forbidden=True)
    ):  # no command in a container can restart another
        modules = service_names.read_module_list(production.STATE_DIRECTORY)
        return format_compose_command("restart", service_names.AUTHENTICATION_SERVICE, *modules)
    return ""


def _list_archives_if_all_on_host(data: Path, configuration: Path) -> list[Path]:
    """Return the archives, unless one may outlast the data's disk. The archiver reports those that are unusable."""
    with suppress(OSError, OperatorError, PeerUnavailable):
        (archiver,) = production.load_configurations(configuration, [service_names.AUDIT_ARCHIVER_SERVICE]).values()
        archives = list_archive_directories(archiver.destinations, configuration.parents[1])
        on_host = [archive for archive in archives if call_in_time(volumes.is_lost_with, archive, data)]
        if len(on_host) == len(archiver.destinations):
            return on_host
    return []


def find_lax_modules(data: Path, configuration: Path) -> Iterator[Finding]:
    """Yield a finding if modules under Compose are not strict, although the operator has not chosen that."""
    if not compose.has_shipped_file() or compose.is_strictness_waived():
        return
    try:
        modules = production.load_configurations(configuration, service_names.read_module_list(data))
    except OperatorError:  # such a module does not start, which is reported
        return
    if not all(module.strict for module in modules.values()):
        what = "the modules start even if this host cannot protect the keys in their memory"
        step = f"see what it lacks: {format_compose_command('logs', 'init')}; to accept that: {compose.format_waiver()}"
        yield Finding("production-memory-protection", Severity.MISSING, what, step)


def _find_operator_keys(data: Path, root: Path) -> Iterator[Finding]:
    try:
        state = read_domain(DomainDocumentLocation(data=data)).state
    except OperatorError:  # reported among the warnings
        return
    for key in operator_keys.list_keys_on_host(data, state, root):
        removing = format_command("host", "remove-operator-key", key, "--copy-sha256", "DIGEST", root=root)
        yield Finding(
            "production-operator-key",
            Severity.MISSING,
            f"the operator key {key} is still on this host, so a thief of the host can change the domain",
            "copy it to another computer, run sha256sum on the copy, and let this command test the copy before it "
            f"deletes the key: {removing}",
        )


def _find_root_access_keys(data: Path) -> Iterator[Finding]:
    """Yield the files that ``keystead init`` writes beside the operator's key, if they undo the disk's encryption."""
    for directory in {Path(key).parent for key in read_declarations(data).operator_keys}:
        for file in root_key.list_files(directory):
            if volumes.is_outside_encryption(file, data):
                yield Finding(
                    "production-root-access-key",
                    Severity.MISSING,
                    f"{file} is not on the encrypted volume, so a copy of its disk yields the root user's access key",
                    f"copy it to a safe place, and run: shred --remove {shlex.quote(str(file))}",
                )
