"""``keystead restore --from``: restores all regions of a host from a target and a recovery key."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from keystead.admin.backup.common import stored_objects, survey, target_parts
from keystead.admin.backup.common.result_builder import ResultBuilder, join_results
from keystead.admin.backup.restore import adoption, contents, destination, record, summaries
from keystead.admin.backup.restore.options import RestoreOptions, choose_regions
from keystead.admin.backup.restore.region import HostKnowledge, RegionRestore
from keystead.admin.backup.restore.replay import read_last_choices
from keystead.admin.backup.restore.report import RestoreReport, describe_report
from keystead.admin.backup.restore.start_advice import advise_start
from keystead.admin.backup.restore.unpacking import Candidate, Unpacker
from keystead.backup.full import create, recovery_keys
from keystead.backup.full.scratch import Scratch, create_scratch
from keystead.backup.settings.value import InstallationSettings, read_settings_file, write_settings_file
from keystead.backup.state.known_keys import record_restoring_key
from keystead.backup.state.plan import BackupPlan, read_bucket_certificates
from keystead.core.backup.inventory import list_parts
from keystead.core.backup.notices import BackupChoices
from keystead.core.backup.ways_back import WayKind, has_way
from keystead.errors import ForbiddenError, PeerUnavailable
from keystead.host.advice import is_cluster_selected
from keystead.host.data_directory import (
    REGIONS_DIRECTORY,
    DataDirectory,
    find_main_data_directory,
    read_region_installations,
)
from keystead.host.restore_marker import is_staging_directory
from keystead.host.system import HostClock
from keystead.output.formatting import format_command
from keystead.output.result import Dialog, Remark, Result
from keystead.primitives import age, presence
from keystead.primitives.process_hardening import disable_memory_dumps


def restore_from_target(
    options: RestoreOptions, data: Path, against: Path | None, dialog: Dialog, *, accepts_gap: bool, dry_run: bool
) -> Result:
    """Restore the newest state in a target to a new data directory; raises OperatorError if it finds none."""
    identity = recovery_keys.read_recovery_key(options.recovery_key)
    replaced = {} if against is None else list_domains(against.resolve())
    options = replace(options, installed=replaced)
    known = {domain: _read_replaced_region(path) for domain, path in replaced.items()}
    region = None if find_main_data_directory(data) == data else data.name
    with ResultBuilder(dialog) as builder, ExitStack() as stack:
        restored = None if dry_run else stack.enter_context(destination.create_data_directory(data.absolute()))
        scratch = partial(create_scratch, None if restored is None else restored.parent, needs_memory=dry_run)
        report, results = stack.enter_context(restore_regions(options, identity, scratch, known, region, dialog))
        if against is not None:
            builder.add_remarks(_compare_domains(results, against.resolve(), dry_run=dry_run))
        builder.add(describe_report(report, HostClock().now()))
        if report.gaps and not accepts_gap:
            advice = "try the newest recovery key, another copy of the target, or an earlier backup with --backup"
            if options.source.until is not None:
                advice = "give --until a time up to which the keys are shown as complete"
            raise ForbiddenError(
                "nothing was restored, because the result would be incomplete",
                f"{advice}. To restore what is shown above, add --accept-gap",
            )
        if restored is None:
            directories = [result.scratch.directory for result in results.values()]
            adoption.check_databases(directories, options.survivor, builder)
            return builder.result
        plans, fingerprints = {}, set[str]()
        for (directory, result), tested in zip(results.items(), [report, *report.regions], strict=True):
            choices = read_last_choices(result.scratch.directory, result.stream.directory)
            destination.move_scratch(result.scratch, restored / directory)
            create.record_restored_backup(restored / directory, result.summary.manifest, tested.proof)
            record_restoring_key(restored / directory, identity, options.source.absolute_target, choices)
            plans[tested.region] = _plan_backups(options, choices)
            fingerprints.update(choices.recipients if choices else ())
        is_staged = is_staging_directory(data.absolute())
        is_automatic = "/" in report.backup  # automatic backups must not go to the directory of an extra copy
        plans = plans if is_automatic and not is_staged else {}
        record.update_record(
            restored,
            lost_revocations=report.lost_revocations,
            backups=plans,
            recovery_keys=sorted(fingerprints),
        )
        if is_staged and is_automatic:
            _record_target(restored, options)
        adoption.adopt_databases([restored / directory for directory in results], options.survivor, data, builder)
        stack.close()  # gives the data directory its name
        if not is_cluster_selected():  # there, the directory is only a step towards the objects
            builder.add_verdict(_suggest_next_steps(options, report, results, data, against))
    return builder.result


def _read_replaced_region(data: Path) -> HostKnowledge:
    return HostKnowledge(contents.read_installation_keys(data), contents.read_installation_settings(data))


def _suggest_next_steps(
    options: RestoreOptions, report: RestoreReport, directories: Iterable[Path], data: Path, against: Path | None
) -> Result:
    remarks = stored_objects.find_missing_objects(data, against)
    if "/" not in report.backup:
        remarks.append(Remark("backups are off on the restored host; see docs/how-to/back-up-and-restore.md"))
    reports = dict(zip(directories, [report, *report.regions], strict=True))
    return join_results(Result(remarks=remarks), _suggest_start(reports, data, options.recovery_key))


def _plan_backups(options: RestoreOptions, original: BackupChoices | None) -> BackupPlan:
    """Return the original's choices, for the target that was restored from."""
    source = options.source
    plan = BackupPlan(source.absolute_target, source.s3, read_bucket_certificates(source.s3))
    if original is None:
        return plan
    return replace(plan, root_secrets=original.root_secrets, keep=original.keep, keep_days=original.keep_days)


def _record_target(restored: Path, options: RestoreOptions) -> None:
    """Tell ``keystead init`` how to reach the target, if that is where the original stored its backups."""
    source = options.source
    target = source.absolute_target
    settings = read_settings_file(restored) or InstallationSettings()
    plan = settings.backups or BackupPlan(target)
    if plan.target.rstrip("/") == target.rstrip("/"):
        plan = replace(plan, s3=source.s3, ca_certificates=read_bucket_certificates(source.s3))
        write_settings_file(restored, replace(settings, backups=plan))


def list_domains(data: Path) -> dict[str, Path]:
    """Return the directory of each domain in a data directory, beginning with its own; raises OperatorError."""
    return {installation.domain: path for path, installation in read_region_installations(data).items()}


@contextmanager
def restore_regions(
    options: RestoreOptions,
    identity: age.Identity,
    open_scratch: Callable[[], AbstractContextManager[Scratch]],
    known: Mapping[str, HostKnowledge],
    preferred: str | None,
    dialog: Dialog,
) -> Iterator[tuple[RestoreReport, dict[Path, Candidate]]]:
    """Restore into scratch directories, and yield the report and each region by its place in a data directory.

    ``known`` is what an installation knows, by domain. ``preferred`` is as for ``choose_regions``.
    """
    disable_memory_dumps()
    source = options.source
    try:
        found = survey.survey_target(source, identity, dialog)
    except (OSError, PeerUnavailable) as error:
        raise survey.build_target_error(source.target, error) from None
    is_single_file = survey.is_single_file(source)
    surroundings = survey.survey_surroundings(source, identity, dialog) if is_single_file else survey.Survey()
    with ExitStack() as stack:
        reports: list[RestoreReport] = []
        results = {}
        for region, domain in choose_regions(found, options, preferred, dialog).items():
            unpacker = Unpacker(source, identity, open_scratch, stack, dialog)
            restore = RegionRestore(found, domain, options, unpacker, surroundings)
            if not reports or restore.has_backup:
                result = restore.choose()
                report, outcome = restore.complete(result, known.get(domain, HostKnowledge()))
                results[REGIONS_DIRECTORY / region if reports else Path()] = result._replace(outcome=outcome)
                reports.append(report)
        report, *others = reports
        for other in others:
            report.add_region(other)
        first, gaps_of_regions = results[Path()], len(report.gaps)
        _name_missing_regions(report, first, found, known, options)
        report.warnings.extend(
            target_parts.name_unused_parts(source, surroundings, report.domain, first.stream.end_time)
        )
        if known and report.domain not in known:
            # A target to which the host does not ship, and that the key opens entirely, is not a mix-up of keys.
            is_mixed_up = bool(found.rejected) or any(host.uploaded for host in known.values())
            if is_mixed_up and not options.backups:
                report.gaps.append("the recovery key opens only another installation: use the key of this host")
            else:
                report.left_out.append("all keys of this host, because the backups are of another installation")
        faults = [*first.outcome.faults, *report.gaps[gaps_of_regions:]]
        yield report, results | {Path(): first._replace(outcome=first.outcome._replace(faults=faults))}


def _name_missing_regions(
    report: RestoreReport,
    first: Candidate,
    found: survey.Survey,
    known: Mapping[str, HostKnowledge],
    options: RestoreOptions,
) -> None:
    """Add the regions of the host that the result lacks to the report, with their keys if those are known."""
    restored = {one.domain for one in [report, *report.regions]}
    descriptions = [first.stream.newest, *(one.newest for one in found.streams if one.newest.domain not in restored)]
    lists = [one.regions for one in descriptions if next(iter(one.regions.values()), None) == report.domain]
    names = {domain: f"the region {region}" for regions in lists for region, domain in regions.items()}
    if next(iter(known), None) == report.domain:
        names = {domain: f"the region with the domain {domain[:16]}" for domain in known} | names
    # A file holds one region. Below format level 6, backups do not say which regions belong together.
    is_partial = options.source.until is not None or survey.is_single_file(options.source)
    is_partial = is_partial or not first.stream.newest.regions
    report.left_out.extend(options.elsewhere.values())
    # A region that was given up and created anew has left the backups of its earlier domain in the target.
    present = {region for region, domain in first.stream.newest.regions.items() if domain in restored}
    earlier = {domain for regions in lists for region, domain in regions.items() if region in present}
    earlier -= restored | known.keys()
    report.left_out.extend(f"the earlier domain {domain[:16]} of {names[domain]}" for domain in sorted(earlier))
    lacking = []
    for domain in sorted(names.keys() - restored - earlier - options.elsewhere.keys()):
        database = list_parts(known.get(domain, HostKnowledge()).inventories[:1])
        keys = [key_id for part in database for key_id in part.key_ids]
        lacking += [names[domain], *(f"key {key_id}" for key_id in keys)]
    # If a region was missing when the backup was taken, only its marker tells of it.
    described = {region for regions in lists for region in regions} | {entry.region for entry in report.regions}
    marked = [missing.region for missing in DataDirectory(first.scratch.directory).list_missing_regions()]
    lacking += [f"the region {region}" for region in marked if region not in described]
    if is_partial:
        report.left_out.extend(lacking)
    else:
        report.gaps.extend(f"the target has no usable backup of {name}" for name in lacking)


def _compare_domains(results: Mapping[Path, Candidate], against: Path, *, dry_run: bool) -> Iterator[Remark]:
    for directory, result in results.items():
        if directory == Path() or presence.exists(against / directory):
            manifest = result.summary.restored_manifest
            for loss in summaries.find_lost_versions(manifest, against / directory, may_be_older=dry_run):
                yield Remark(f"a restore loses {loss}")


def _suggest_start(reports: Mapping[Path, RestoreReport], data: Path, recovery_key: Path) -> Result:
    obstacles, remarks = [], []
    for directory, report in reports.items():
        if report.also_needs is None:
            continue
        advice = _suggest_unlocking(data / directory)
        if has_way(report.ways_back, WayKind.HSM):
            remarks.append(Remark(f"only if the HSMs are lost too: {advice}"))
        else:
            obstacles.append(Remark(f"restored, but the modules cannot start without {report.also_needs}", [advice]))
    verdict = Result(headlines=obstacles) if obstacles else advise_start(data, recovery_key)
    return join_results(verdict, Result(remarks=remarks))


def _suggest_unlocking(data: Path) -> str:
    recover = format_command("recovery", "begin", data=data)
    return f"with a recovery member: {recover}; otherwise see docs/how-to/restore.md#if-a-root-secret-is-missing"
