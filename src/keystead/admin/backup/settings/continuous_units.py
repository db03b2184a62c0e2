"""Configures systemd so that the coordinator can reach the backup target and read copies of two encrypted files.

These files, the *sealed stores*, are the identity store and the key store registry.
"""

from pathlib import Path
from typing import Final

from keystead.admin.common import systemd_units
from keystead.backup.state.host_files import OWNERS_OF_ENCRYPTED_FILES
from keystead.bootstrap.supervisor.backup_writer import REQUEST_PATTERN
from keystead.errors import ForbiddenError, UsageError
from keystead.host import compose
from keystead.host.config import production
from keystead.persistence.stores.sealed_file import format_sealed_file_name
from keystead.primitives import presence

ENCRYPTED_STORE_COPY_DIRECTORY: Final = production.RUNTIME_DIRECTORY / "register-copies"
"""Where systemd puts copies of the encrypted identity store and key store registry for the coordinator."""
_COORDINATOR_UNIT: Final = "keystead-coordinator.service"
_SANDBOX_HIDDEN_DIRECTORIES: Final = ("/home", "/root", "/run/user", "/tmp", "/var/tmp", "/dev")  # noqa: S108 - only compared
_GENERATED_FILE_COMMENT: Final = "# Written by keystead backup continuous.\n"
_NETWORK_ACCESS_DIRECTIVES: Final = "PrivateNetwork=no\nRestrictAddressFamilies=AF_INET AF_INET6\n"
_SUPPLEMENTARY_GROUPS_LINE: Final = "SupplementaryGroups=keystead-coordinator\n"
_WRITER_PATH_UNIT: Final = "keystead-backup.path"
_WRITER_PATH_UNIT_TEXT: Final = f"""\
# Written by keystead backup setup.
[Unit]
Description=Keystead requests for full backups
PartOf=keystead.target
# By default a path unit starts before basic.target, which cannot wait for the volume with the data.
DefaultDependencies=no
After=sysinit.target
Conflicts=shutdown.target
Before=shutdown.target
RequiresMountsFor={production.STATE_DIRECTORY}

[Path]
PathExistsGlob={production.STATE_DIRECTORY}/{REQUEST_PATTERN}

[Install]
WantedBy=keystead-coordinator.service
"""
_FILE_COPYING_SERVICE_TEMPLATE: Final = """\
# The coordinator cannot read this service's directory, which also contains the key to the copied file.
[Unit]
Description=Keystead copy of {file} for the continuous backup
PartOf=keystead.target
StartLimitIntervalSec=0
ConditionPathIsDirectory={source}

[Service]
Type=exec
# After a failed copy the unit ends and systemd removes the directory, so that the coordinator reports it.
ExecStart=/bin/sh -ec 'while :; do \\
    if [ -e {source}/{file} ] && ! cmp -s {source}/{file} {file}; then \\
        cat {source}/{file} > copy.new; mv copy.new {file}; \\
    fi; sleep 2; done'
Restart=always
RestartSec=2s
User=keystead-{role}
Group=keystead-coordinator
UMask=0027
RuntimeDirectory={runtime}
RuntimeDirectoryMode=0750
WorkingDirectory=/run/{runtime}
NoNewPrivileges=yes
CapabilityBoundingSet=
ProtectSystem=strict
ProtectHome=yes
PrivateDevices=yes
PrivateNetwork=yes
PrivateTmp=yes
SystemCallFilter=@system-service

[Install]
WantedBy=keystead-{role}.service keystead-coordinator.service
"""


def check_whether_systemd_runs_services(data: Path) -> bool:
    """Return True if systemd runs the services, and False if ``keystead up`` or Compose runs them.

    Raises ForbiddenError for other deployments, in which no backup writer runs.
    """
    if production.find_configuration_directory(data) is None or compose.has_shipped_file():
        return False
    if data.resolve() != production.STATE_DIRECTORY or not systemd_units.are_units_installed():
        raise ForbiddenError(
            "automatic backups require 'keystead up', a running systemd host, or the Compose file of this version",
            "run the command there; see docs/how-to/containers.md or docs/how-to/kubernetes.md#back-up",
        )
    return True


def require_directory_inside_sandbox(directory: Path) -> None:
    """Raise UsageError if the coordinator's systemd sandbox would prevent it from writing to a directory."""
    if (
        any(directory.is_relative_to(hidden) for hidden in _SANDBOX_HIDDEN_DIRECTORIES)
        or not str(directory).isprintable()
    ):
        raise UsageError(
            f"{directory} is outside the coordinator's systemd sandbox", "choose a directory such as /mnt/backup"
        )


def install_units(directory: Path | None, *, has_copies: bool) -> None:
    """Configure systemd so that the coordinator can write a continuous backup; raises OperatorError.

    The coordinator's sandbox gets write access to ``directory``, or network access if ``directory`` is None.

    The backup also needs the encrypted identity store and key store registry. If ``has_copies`` is true, extra systemd
    units provide the coordinator with readable copies of both.
    """
    access = _NETWORK_ACCESS_DIRECTIVES if directory is None else systemd_units.format_write_access(directory)
    drop_in = f"{_GENERATED_FILE_COMMENT}[Service]\n{access}{_SUPPLEMENTARY_GROUPS_LINE if has_copies else ''}"
    systemd_units.write_public_file(systemd_units.BACKUP_DROP_IN, drop_in)
    if has_copies:
        for name, service in OWNERS_OF_ENCRYPTED_FILES.items():
            runtime = (ENCRYPTED_STORE_COPY_DIRECTORY / service).relative_to("/run")
            text = _FILE_COPYING_SERVICE_TEMPLATE.format(
                role=service,
                file=format_sealed_file_name(name),
                source=production.STATE_DIRECTORY / service,
                runtime=runtime,
            )
            systemd_units.write_public_file(
                systemd_units.UNIT_DIRECTORY / _format_name_of_copying_unit(service), _GENERATED_FILE_COMMENT + text
            )
        systemd_units.reload_systemd()
        systemd_units.run_command(
            "systemctl", "enable", "--now", *map(_format_name_of_copying_unit, OWNERS_OF_ENCRYPTED_FILES.values())
        )
    else:
        remove_units_that_copy_stores()
    _restart_coordinator()


def enable_backup_writer() -> None:
    """Have systemd start the backup writer whenever the coordinator asks for it; raises OperatorError."""
    systemd_units.write_public_file(systemd_units.UNIT_DIRECTORY / _WRITER_PATH_UNIT, _WRITER_PATH_UNIT_TEXT)
    systemd_units.reload_systemd()
    systemd_units.run_command("systemctl", "enable", "--now", _WRITER_PATH_UNIT)


def uninstall_units() -> None:
    """Undo ``install_units``; raises OperatorError."""
    remove_units_that_copy_stores()
    _remove_unit(_WRITER_PATH_UNIT)
    if presence.exists(systemd_units.BACKUP_DROP_IN):
        systemd_units.BACKUP_DROP_IN.unlink()
        _restart_coordinator()


def remove_units_that_copy_stores() -> None:
    """Remove the units that a host with a shared database does not need; raises OperatorError."""
    for unit in map(_format_name_of_copying_unit, OWNERS_OF_ENCRYPTED_FILES.values()):
        _remove_unit(unit)


def _remove_unit(unit: str) -> None:
    if presence.exists(systemd_units.UNIT_DIRECTORY / unit):
        systemd_units.run_command("systemctl", "disable", "--now", unit)
        (systemd_units.UNIT_DIRECTORY / unit).unlink()


def _restart_coordinator() -> None:
    systemd_units.reload_systemd()
    systemd_units.run_command("systemctl", "try-restart", _COORDINATOR_UNIT)


def _format_name_of_copying_unit(service: str) -> str:
    return f"keystead-register-copy-{service}.service"
