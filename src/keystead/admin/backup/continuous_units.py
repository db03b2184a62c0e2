"""Configures systemd so that the coordinator can reach the backup target and read copies of the sealed stores.

The sealed stores are the identity store and the key store registry.
"""

from pathlib import Path
from typing import Final

from keystead.admin import units
from keystead.bootstrap.continuous_backup import HOW_TO
from keystead.errors import ForbiddenError, UsageError
from keystead.host import production
from keystead.persistence.sealed_file import sealed_file
from keystead.services.coordinator.continuous_backup.host_files import REGISTER_ROLES

REGISTER_COPIES: Final = production.RUNTIME / "register-copies"
_COORDINATOR: Final = "keystead-coordinator.service"
_DROP_IN_FILE: Final = units.FOLDER / f"{_COORDINATOR}.d" / "continuous-backup.conf"
_HIDDEN_FOLDERS: Final = ("/home", "/root", "/run/user", "/tmp", "/var/tmp", "/dev")  # noqa: S108 - only compared
_HEADER: Final = "# Written by keystead backup continuous.\n"
_BUCKET_ACCESS: Final = "PrivateNetwork=no\nRestrictAddressFamilies=AF_INET AF_INET6\n"
_REGISTER_ACCESS: Final = "SupplementaryGroups=keystead-coordinator\n"
_COPY_UNIT: Final = """\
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


def require_supported_layout(data: Path) -> bool:
    """Return True if systemd runs the services and False if ``keystead up`` does; else raise ForbiddenError."""
    if production.configuration_beside(data) is None:
        return False
    if data.resolve() != production.STATE or not units.are_installed():
        raise ForbiddenError(
            "continuous backup works under keystead up and on a running systemd host, but not in containers",
            f"take full backups often; see {HOW_TO}",
        )
    return True


def require_visible(directory: Path) -> None:
    """Raise UsageError if the coordinator's unit could not write to a directory."""
    if any(directory.is_relative_to(folder) for folder in _HIDDEN_FOLDERS) or not str(directory).isprintable():
        raise UsageError(f"the coordinator's unit cannot see {directory}", "choose a directory such as /mnt/backup")


def install(directory: Path | None, *, has_copies: bool) -> None:
    """Allow the coordinator's sandbox to write to ``directory``, or to use the network if that is None.

    With ``has_copies``, also start the units that copy the sealed stores. Raises OperatorError.
    """
    # The dash lets the coordinator start while the directory is missing.
    access = _BUCKET_ACCESS if directory is None else f"ReadWritePaths={_quote_for_unit(f'-{directory}')}\n"
    drop_in = f"{_HEADER}[Service]\n{access}{_REGISTER_ACCESS if has_copies else ''}"
    units.write(_DROP_IN_FILE, drop_in)
    if has_copies:
        for name, role in REGISTER_ROLES.items():
            runtime = (REGISTER_COPIES / role).relative_to("/run")
            text = _COPY_UNIT.format(role=role, file=sealed_file(name), source=production.STATE / role, runtime=runtime)
            units.write(units.FOLDER / _name_copy_unit(role), _HEADER + text)
        units.reload()
        units.run("systemctl", "enable", "--now", *map(_name_copy_unit, REGISTER_ROLES.values()))
    else:
        _remove_copy_units()
    _restart_coordinator()


def uninstall() -> None:
    """Undo ``install_units``; raises OperatorError."""
    _remove_copy_units()
    if _DROP_IN_FILE.exists():
        _DROP_IN_FILE.unlink()
        _restart_coordinator()


def _remove_copy_units() -> None:
    for unit in map(_name_copy_unit, REGISTER_ROLES.values()):
        if (units.FOLDER / unit).exists():
            units.run("systemctl", "disable", "--now", unit)
            (units.FOLDER / unit).unlink()


def _restart_coordinator() -> None:
    units.reload()
    units.run("systemctl", "try-restart", _COORDINATOR)


def _name_copy_unit(role: str) -> str:
    return f"keystead-register-copy-{role}.service"


def _quote_for_unit(path: str) -> str:
    escaped = path.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    return f'"{escaped}"'
