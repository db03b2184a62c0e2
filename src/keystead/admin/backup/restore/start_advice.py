"""Advises the command that starts Keystead on restored data."""

import os
from pathlib import Path

from keystead.backup.settings.supervised import describe_lost_settings
from keystead.backup.settings.value import SETTINGS_FILE, InstallationSettings, read_settings_file
from keystead.backup.state import copy_mark
from keystead.host.advice import format_command, get_layout
from keystead.host.config import production
from keystead.host.data_directory import (
    INSTALLATION_FILE,
    DataDirectory,
    find_main_data_directory,
)
from keystead.host.layout import LayoutName
from keystead.output.result import Remark, Result
from keystead.primitives import presence


def has_waiting_restore(data: Path) -> bool:
    """Return whether the staging directory of a production host has data that was not installed."""
    return os.path.lexists(data / production.INSTALL_STAGING_DIRECTORY / INSTALLATION_FILE)


def format_start_command(data: Path, recovery_key: Path = Path("FILE")) -> str:
    """Return ``keystead init`` for a production host's staging directory, and ``keystead up`` for any other."""
    if data.absolute() != production.STATE_DIRECTORY / production.INSTALL_STAGING_DIRECTORY:
        return format_command("up", data=find_main_data_directory(data))
    settings = read_settings_file(data) or InstallationSettings()
    backups = () if settings.backups is None else ("--recovery-key", recovery_key)
    if settings.services or get_layout().name is LayoutName.COMPOSE:
        return format_command("init", "--start", *backups)
    command = format_command("init", "--operator-key", "FILE", "--start", *backups)
    return f"{command}, with the other options of the former host"


def advise_start(data: Path, recovery_key: Path | None = None) -> Result:
    """Return the verdict of a restore whose modules can start, and what to do about the start."""
    staging = production.STATE_DIRECTORY / production.INSTALL_STAGING_DIRECTORY
    is_staged = data.name == staging.name
    remarks: list[Remark] = []
    if not presence.exists(data / SETTINGS_FILE):
        remarks += map(Remark, describe_lost_settings(data, is_production=is_staged))
    elif not is_staged:
        step = f"to replace that host, restore again with --data {staging}"
        remarks.append(Remark(f"this is a production host's backup; {step}"))
    if not is_staged:  # a production host has only one region
        missing_regions = DataDirectory(find_main_data_directory(data)).list_missing_regions()
        remarks += [Remark(f"before the start: {region.problem}", [region.next_step]) for region in missing_regions]
    steps = []
    if recovery_key is not None and not is_staged and find_main_data_directory(data) == data:
        finish = format_command("restore", "--finish", "--recovery-key", recovery_key, data=data)
        steps.append(f"then, in a second shell: {finish}")
    elif not is_staged and (waiting := ", and ".join(copy_mark.list_waiting_work(data))):  # init asks
        command = format_command("take-over", data=find_main_data_directory(data))
        remarks.append(Remark(f"this waits in a copy: {waiting}", [f"unless this is a rehearsal, also run: {command}"]))
    verdict = Remark(f"restored; next: {format_start_command(data, recovery_key or Path('FILE'))}", steps)
    return Result(headlines=[verdict], remarks=remarks)
