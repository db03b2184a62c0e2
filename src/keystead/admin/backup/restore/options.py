"""Which regions and backups of a target the options of a restore select."""

from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec

from keystead.admin.backup.common import target_parts
from keystead.admin.backup.common.bucket_advice import suggest_removing_delete_markers
from keystead.admin.backup.common.proof import KeyOpener
from keystead.admin.backup.common.replay_options import ReplayOptions
from keystead.admin.backup.common.survey import FoundBackup, Stream, Survey
from keystead.admin.backup.restore.adoption import Survivor
from keystead.errors import ForbiddenError, NotFoundError, OperatorError, UsageError
from keystead.host.advice import format_remote_command
from keystead.output.formatting import format_time
from keystead.output.result import Dialog


class UnusableBackupsError(ForbiddenError):
    """None of the selected backups opens."""


class MissingBackupsError(NotFoundError):
    """The target has no backup that the options select."""


class RestoreOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Where to restore from."""

    source: ReplayOptions
    recovery_key: Path
    backups: Sequence[str] = ()
    """Starts of paths in the target. Each limits the choice among the backups of its region."""
    survivor: Survivor | None = None
    elsewhere: Mapping[str, str] = {}
    """The domains that a drill leaves out because they have another target, each with the text that says so."""
    installed: Mapping[str, Path] = {}
    """The directories on this machine that the result is compared with, by domain."""
    open_keys: KeyOpener | None = None
    """The recovery member or HSM that a drill tries."""

    def is_named(self, backup: FoundBackup) -> bool:
        """Whether ``--backup`` matches a file."""
        return backup.path.startswith(tuple(self.backups))

    def is_early_enough(self, backup: FoundBackup) -> bool:
        """Whether a backup was taken by the time of ``--until``."""
        return self.source.until is None or backup.description.taken <= self.source.until

    def select_backups(self, streams: Sequence[Stream]) -> dict[str, list[FoundBackup]]:
        """Return the backups that may be restored, newest first, for those streams of one domain that have any."""
        is_limited = any(self.is_named(backup) for stream in streams for backup in stream.backups)
        selected = {}
        for stream in streams:
            named = filter(self.is_named, stream.backups) if is_limited else stream.backups
            if backups := list(filter(self.is_early_enough, named)):
                selected[stream.id] = backups
        return selected


def choose_regions(survey: Survey, options: RestoreOptions, preferred: str | None, dialog: Dialog) -> dict[str, str]:
    """Return the domain of each region to restore, beginning with the one that gets the data directory itself.

    ``preferred`` is the domain or region that the data directory is for, if that is known. Raises OperatorError.
    """
    usable = [backup for stream in survey.streams for backup in stream.backups if options.is_early_enough(backup)]
    usable.sort(key=lambda backup: backup.description.taken)
    for prefix in options.backups or [""]:
        if not any(backup.path.startswith(prefix) for backup in usable):
            raise _explain_missing_backup(survey, options, prefix)
    newest = {backup.description.domain: backup for backup in usable}
    named = list(filter(options.is_named, usable))
    first = _choose_first_region(newest, named, preferred, options.source)
    regions = {first.description.region: first.description.domain}
    for backup in [*usable, *named]:
        if _find_main_domain(backup) == first.description.domain:
            regions[backup.description.region] = backup.description.domain
    for domain, backup in newest.items():
        if domain not in regions.values():
            dialog.report_progress(f"not using {_describe_choice(backup)}")
    return {region: domain for region, domain in regions.items() if domain not in options.elsewhere}


def _choose_first_region(
    newest: dict[str, FoundBackup], named: list[FoundBackup], preferred: str | None, source: ReplayOptions
) -> FoundBackup:
    eligible = named or newest.values()
    matching = [one for one in eligible if preferred in {one.description.domain, one.description.region}]
    domains = {backup.description.domain for backup in matching}
    if not domains:
        domains = {_find_main_domain(backup) or backup.description.domain for backup in eligible}
    # Without the first region, another one is restored only if the operator has named it.
    if named and not domains <= newest.keys():
        domains = {backup.description.domain for backup in named}
    if len(domains) > 1 or not domains <= newest.keys():
        problem = "backups of several domains" if len(domains) > 1 else "no usable backup of the host's first region"
        listed = "; ".join(map(_describe_choice, newest.values()))
        step = f"{target_parts.suggest_all_regions(source)}choose with --backup: {listed}"
        raise UsageError(f"the target has {problem}", step)
    return newest[domains.pop()]


def _find_main_domain(backup: FoundBackup) -> str | None:
    """Return the domain of the host's first region, if the backup is one of an additional region."""
    domain = next(iter(backup.description.regions.values()), None)
    return None if domain == backup.description.domain else domain


def _describe_choice(backup: FoundBackup) -> str:
    description = backup.description
    return (
        f"{backup.path.partition('/')[0]} for {description.region}, domain {description.domain[:16]}, "
        f"taken {format_time(description.taken)}"
    )


def _explain_missing_backup(survey: Survey, options: RestoreOptions, prefix: str) -> OperatorError:
    target = options.source.target
    if not survey.streams and (error := target_parts.explain_other_part(options.source, survey)):
        return error
    last_resort = target_parts.suggest_unencrypted_file(options.source, survey)
    rejected = [(path, reason) for path, reason in survey.rejected.items() if path.startswith(prefix)]
    if rejected and (not survey.streams or options.source.until is None):
        path, reason = rejected[-1]
        return UnusableBackupsError(
            f"the recovery key opens no backup in {target}; {path}: {reason}",
            f"use another recovery key, or another copy of the target{last_resort}",
        )
    if survey.streams and options.source.until is not None:
        advice = "use the recovery key of that time, or choose a later time" if rejected else "choose a later time"
        return NotFoundError(f"{target} has no such backup from before --until", advice)
    problem = f"there is no encrypted backup in {target}/{prefix}"
    if step := suggest_removing_delete_markers(target, options.source.s3, prefix):
        return MissingBackupsError(problem, step)
    return MissingBackupsError(
        problem,
        "specify the directory or URL that was given to keystead backup setup. "
        f"If its backups were deleted and their host still runs, run there: {format_remote_command('backup', 'now')}"
        f"{last_resort}",
    )
