"""Decides what an upgrade would refuse or end, and how to go on. It does no I/O."""

import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL, MIN_WRITTEN_FORMAT_LEVEL, VERSION_BY_LEVEL
from keystead.host.advice import format_command, get_layout
from keystead.host.layout import LayoutName, format_compose_command

GUIDE: Final = "docs/how-to/upgrade.md"
MIGRATION_GUIDE: Final = "docs/reference/breaking-changes.md"
FLOOR_VERSION: Final = VERSION_BY_LEVEL[MIN_WRITTEN_FORMAT_LEVEL].removesuffix(".0")
"""The only version that rolls to this one, and back."""
_LAYOUTS_THAT_ROLL: Final = frozenset({LayoutName.SYSTEMD, LayoutName.KUBERNETES})


class UpgradeFinding(msgspec.Struct, frozen=True):
    """Something that the upgrade would refuse or end. Programs match its code."""

    code: str
    what: str
    next_step: str


class UpgradeFacts(msgspec.Struct, frozen=True, kw_only=True):
    """An installation that is being upgraded, or is about to be."""

    level: int
    running_level: int
    """The newest format level that the running version reads; 0 if that is unknown."""
    has_old_services: bool = True
    old_program: tuple[str, ...] = ()
    """The words that run the running version's ``keystead``; empty if they are unknown."""
    data: Path | None = None
    memory_modules: tuple[str, ...] = ()
    """The members whose root secret is only in memory."""
    uses_postgresql: bool = False
    has_automatic_backups: bool = False
    has_continuous_backup: bool = False
    has_recovery_key: bool = False
    may_have_unencrypted_job: bool = False

    @property
    def needs_migration(self) -> bool:
        """Whether the data is older than the floor."""
        return self.level < MIN_WRITTEN_FORMAT_LEVEL

    @property
    def can_finish_and_roll(self) -> bool:
        """Whether the floor's version runs, and only has to finish its own upgrade."""
        is_floor_running = self.running_level == MIN_WRITTEN_FORMAT_LEVEL
        return is_floor_running and bool(self.old_program) and get_layout().name in _LAYOUTS_THAT_ROLL


def forecast_restart(facts: UpgradeFacts) -> Iterator[UpgradeFinding]:
    """Yield what the start of this version's services would refuse or end, the gravest first."""
    rolls = get_layout().name in _LAYOUTS_THAT_ROLL and not facts.needs_migration
    if facts.memory_modules and facts.has_old_services and not rolls:
        yield _warn_of_memory_modules(facts)
    if not facts.needs_migration:
        return
    if facts.uses_postgresql and not facts.can_finish_and_roll:
        what = "the migration keeps no copy of a PostgreSQL database, so only a backup from before it leads back"
        yield UpgradeFinding("backup-needed", what, _advise_backup(facts))
    what = (
        f"the first start migrates the data to format level {MIN_WRITTEN_FORMAT_LEVEL}, and refuses while an older "
        f"service runs. Afterwards, versions before {FLOOR_VERSION} no longer start on it"
    )
    yield UpgradeFinding("migration-needed", what, f"read {MIGRATION_GUIDE}#upgrade-from-an-older-version")


def _warn_of_memory_modules(facts: UpgradeFacts) -> UpgradeFinding:
    modules = ", ".join(facts.memory_modules)
    what = f"stopping all modules destroys the root secrets that are only in memory, and so loses {modules}"
    if get_layout().name in _LAYOUTS_THAT_ROLL:
        return UpgradeFinding("root-secrets-in-memory", what, _advise_instead_of_roll(facts))
    rolling = f"roll to {FLOOR_VERSION} first" if facts.needs_migration else "restart one module at a time"
    step = (
        f"under a service manager, {rolling}. 'keystead up' stops all modules together, so make sure that a member "
        f"with another kind of root secret remains: {format_command('domain', 'show', data=facts.data)}"
    )
    return UpgradeFinding("root-secrets-in-memory", what, step)


def _advise_backup(facts: UpgradeFacts) -> str:
    step = "take one with the old version while its services run"
    if facts.has_automatic_backups and facts.old_program:
        return f"{step}: {shlex.join((*facts.old_program, 'backup', 'now'))}"
    return f"{step}, as its own manual describes"


def forecast_backups(facts: UpgradeFacts, setup_command: str) -> Iterator[UpgradeFinding]:
    """Yield what this version ends or changes of a host's backups."""
    if facts.may_have_unencrypted_job and facts.has_recovery_key:
        what = (
            "a job without --encrypt-with goes on in this version, but only the recovery key opens its files, "
            "and their names end in .age instead of .backup"
        )
        step = "adapt whatever copies, deletes or restores those files, as in docs/reference/backups.md#extra-copies"
        yield UpgradeFinding("backup-job-changes", what, step)
    if facts.has_automatic_backups:
        return
    when = "once this version runs, " if facts.has_old_services else ""
    step = f"{when}set up automatic backups: {setup_command}"
    if facts.may_have_unencrypted_job and not facts.has_recovery_key:
        what = "backups are always encrypted in this version, so a job without --encrypt-with fails on this host"
        yield UpgradeFinding("backup-job-fails", what, step)
    if facts.has_continuous_backup:
        what = "the files of this version do not continue the continuous backup, so it restores only onto an older file"
        yield UpgradeFinding("continuous-backup-ends", what, step)
    what = "this host has no automatic backups, without which the status check fails in this version"
    yield UpgradeFinding("no-automatic-backups", what, step)


def advise_restart(facts: UpgradeFacts) -> str:
    """Return how the services of the selected layout get to this version without a loss."""
    layout = get_layout()
    if layout.name is LayoutName.COMPOSE:
        stopping = f"{format_compose_command('--profile', '*', 'stop')} && " if facts.needs_migration else ""
        return stopping + format_compose_command("up", "--detach", "--wait")
    if layout.name is LayoutName.UP:
        return f"stop Keystead, and start this version with your usual options: {layout.advise_start()}"
    if not facts.needs_migration:
        is_systemd = layout.name is LayoutName.SYSTEMD
        return format_command("upgrade", "host") if is_systemd else f"follow {GUIDE}#on-kubernetes"
    return _advise_instead_of_roll(facts)


def _advise_instead_of_roll(facts: UpgradeFacts) -> str:
    if facts.can_finish_and_roll:
        finishing = shlex.join((*facts.old_program, "upgrade", "finish"))
        return f"finish the upgrade to {FLOOR_VERSION}, after which no stop is needed: {finishing}"
    if facts.memory_modules and facts.has_old_services:
        return (
            f"do not stop the services. Roll to {FLOOR_VERSION} first, one version at a time, and finish each upgrade"
        )
    if get_layout().name is LayoutName.SYSTEMD:
        return advise_stop(format_command("upgrade", "host"))
    return f"uninstall the chart, and install the new one, as in {MIGRATION_GUIDE}#migrate-on-kubernetes"


def advise_stop(command: str) -> str:
    """Return the steps that change the version of systemd hosts while they are stopped."""
    commands = f"systemctl stop 'keystead-*'; {command}; systemctl start keystead.target"
    return f"complete each of these commands on every host before the next: {commands}"


def is_older(level: int) -> bool:
    """Whether a process that reads up to this format level runs an older version, or does not answer."""
    return level < MAX_SUPPORTED_FORMAT_LEVEL
