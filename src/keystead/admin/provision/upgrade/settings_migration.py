"""Writes ``keystead.toml`` for a host on which 0.12 or an earlier version has run last.

Until the upgrade is finished, 0.12 may run again, so what it has changed since is migrated again.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL
from keystead.errors import ForbiddenError, OperatorError
from keystead.host import service_names
from keystead.host.config import applied, older_hosts, production, toml_io
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.older_hosts import Loss, OlderHost
from keystead.host.config.settings_file import (
    SETTINGS_FILE,
    has_database_password,
    read_settings_file,
    write_settings_file,
)
from keystead.host.data_directory import DOMAIN_DIRECTORY, RUN_DIRECTORY, DataDirectory
from keystead.host.system import HostDisk
from keystead.host.terminal import try_print_message
from keystead.persistence.domain.domain_directory import read_data_format_level
from keystead.primitives import presence


def needs_migration(data: Path) -> bool:
    """Whether the services' files of a data directory have settings that only an older version has recorded."""
    generated = applied.locate_settings(data).generated
    front_end = generated / f"{service_names.FRONT_END_SERVICE}.toml"
    if DataDirectory(data).read_installation() is None or not presence.exists(front_end):
        return False
    is_up = generated == data / RUN_DIRECTORY
    if is_up and applied.is_generated(front_end):  # every start of an older version rewrites that file
        return False
    if not applied.has_record(generated):
        return True
    if read_data_format_level(HostDisk(data / DOMAIN_DIRECTORY)) >= MAX_SUPPORTED_FORMAT_LEVEL:
        return False
    files = [f"{name}.toml" for name in production.list_configurable_services(data)]
    added = [
        name
        for name in files
        if presence.exists(generated / name) and not presence.exists(generated / applied.APPLIED_DIRECTORY / name)
    ]
    return bool(added or applied.list_edited_files(generated))


def forecast_losses(data: Path) -> Iterator[Loss]:
    """Yield what a migration would not take over, or why it would fail."""
    try:
        if needs_migration(data):
            host = older_hosts.read_older_host(data)
            _require_no_database_password(host)
            yield from host.losses.values()
    except OperatorError as error:
        yield Loss(error.problem, f"{error.next_step}. No service is upgraded before that")


def _require_no_database_password(host: OlderHost[Any]) -> None:
    if not isinstance(host.settings, production.ProductionSettings):  # the settings of keystead up name no database
        return
    files = filter(_is_readable, host.files)
    if found := [str(file) for file in files if has_database_password(toml_io.dump(older_hosts.load_file(file)))]:
        passfile = production.STATE_DIRECTORY / "SERVICE" / production.PASSWORD_FILE
        raise ForbiddenError(
            f"the URL of the database has a password in {', '.join(found)}",
            f"for each of these services, write the password as *:*:*:*:PASSWORD into {passfile}, with mode 600 "
            f"and that directory's owner. Then remove it from the URL, and make passfile={passfile} its last parameter",
        )


def migrate_up_settings(data: Path) -> None:
    """Migrate a directory of ``keystead up`` if that is needed. The caller has locked it."""
    if needs_migration(data):
        host = older_hosts.read_up_directory(data)
        _store_settings(data, host)
        for file in host.losses:
            if file.suffix == ".toml":
                applied.adopt_file(file, b"")  # so the start saves it aside
    elif presence.exists(data / "up-settings.json") and not applied.has_record(data / RUN_DIRECTORY):
        from keystead.backup.settings.supervised import write_restored_file  # noqa: PLC0415 - few starts need it

        if not presence.exists(data / SETTINGS_FILE):  # 0.12 has restored the directory, and never started it
            write_restored_file(data)


def migrate_host_settings(root: Path) -> None:
    """Migrate a production host if that is needed; raises OperatorError. No service has to restart for it."""
    state = root / production.STATE_DIRECTORY.relative_to("/")
    if not needs_migration(state):
        return
    generated = applied.locate_settings(state).generated
    host = older_hosts.read_production_host(root)
    _require_no_database_password(host)
    if last := applied.read_record(generated, HostSettings):  # 0.12 has no place for these
        paths = {"database_password": last.database_password, "object_store_credentials": last.object_store_credentials}
        declared = {
            name: getattr(last, name) or getattr(host.settings, name) for name in ("disk_encryption", "operator_keys")
        }
        host = host._replace(settings=replace(host.settings, **paths, **declared))
    _store_settings(state, host)
    configurations = production.build_configurations(host.settings)
    removed = [
        copy.stem
        for copy in presence.glob(generated / applied.APPLIED_DIRECTORY, "*.toml")
        if copy.stem not in configurations
    ]
    for name in removed:
        HostDisk(generated / applied.APPLIED_DIRECTORY).unlink(f"{name}.toml")
    _rewrite_equal_files(generated, configurations)


def _store_settings(data: Path, host: OlderHost[Any]) -> None:
    from keystead.backup.state.continuous_files import request_full_backup  # noqa: PLC0415 - few starts need it

    file, generated = applied.locate_settings(data)
    verdict = f"the settings of this host are now in {file}; from now on, change them there"
    try:
        write_settings_file(file, _keep_unapplied_edits(host.settings, file, generated))
    except OperatorError as error:  # the check names it too, and the record has all settings
        verdict = f"warning: the settings of this host stay in effect, but were not written to {file}: {error.problem}"
    for taken in host.files:
        if _is_readable(taken):
            applied.adopt_file(taken, taken.read_bytes())
    applied.write_record(generated, host.settings)
    request_full_backup(data)
    try_print_message(verdict)
    for loss in host.losses.values():
        try_print_message(f"warning: {SETTINGS_FILE} does not have this: {loss.what}", loss.next_step)


def _is_readable(file: Path) -> bool:
    try:
        return older_hosts.load_file(file) is not None
    except OperatorError:
        return False


def _keep_unapplied_edits(migrated: HostSettings, file: Path, generated: Path) -> HostSettings:
    """Return the migrated settings, with the edits of an existing file where they have not changed."""
    last = applied.read_record(generated, HostSettings)
    if last is None or not presence.exists(file):
        return migrated
    edited = read_settings_file(file).to_settings_dict()
    return replace(
        migrated, **{name: edited[name] for name in edited if getattr(migrated, name) == getattr(last, name)}
    )


def _rewrite_equal_files(generated: Path, configurations: dict[str, Any]) -> None:
    """Mark the files as generated. One with an operator's comments, or without newer fields, stays for now."""
    equal = {}
    for name, configuration in configurations.items():
        if _is_readable(file := generated / f"{name}.toml"):
            lines = file.read_bytes().splitlines()
            has_comments = any(b"#" in line and not line.startswith(b"# Written by keystead") for line in lines)
            if not has_comments and older_hosts.load_file(file) == configuration:
                equal[name] = configuration
    applied.write_generated_files(generated, equal)
