"""Decides from the facts of a host what is wrong with it, and whether ``keystead status --check`` fails."""

from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from keystead.admin.backup.status import automatic_status, drill_status, other_hosts
from keystead.admin.backup.status.target_status import RIVAL_WARNING_CODES
from keystead.admin.common import differing_hosts
from keystead.admin.common.finding import Finding, Severity
from keystead.admin.kmip import status as kmip_status
from keystead.admin.provision.database import database_servers
from keystead.admin.provision.database.database_servers import ServerReport
from keystead.admin.repository import clock
from keystead.admin.status import causes, domain_history, next_steps, service_faults, service_warnings, volumes
from keystead.admin.status.event_reach import find_start_of_events
from keystead.admin.status.facts import HostFacts, is_left_out_of_backups
from keystead.admin.status.report import (
    CauseReport,
    DomainReport,
    FindingReport,
    MissingItem,
    ModuleReport,
    StatusReport,
)
from keystead.backup.state import copy_mark
from keystead.core.domain.change_preview import describe_state_risks
from keystead.core.identities.newer_users import FORGOTTEN_USERS_PROBLEM
from keystead.core.protocols.coordination import DomainStatus, ModuleStatus
from keystead.host import builtin_database, service_names
from keystead.host.advice import format_command, format_remote_command, get_layout
from keystead.host.config.production import INSTALL_STAGING_DIRECTORY
from keystead.persistence.engines.engine import format_display_name, is_postgresql_url


def build_report(facts: HostFacts, failing_regions: Iterable[tuple[str, Path]] = ()) -> StatusReport:
    """Return the status of a host, given the name and directory of each other region that fails its check."""
    services, database, endpoint = facts.services, facts.database, facts.endpoint
    domain = services.domain
    are_other_keys_usable = services.is_serving and len(database.key_problems) == 1
    findings = list_findings(facts)
    summaries = _summarize_findings(findings, facts)
    return StatusReport(
        healthy=_is_healthy(facts),
        serving=services.is_serving,
        usable_except=list(database.rolled_back_keys) if are_other_keys_usable else [],
        endpoint=endpoint.url,
        region=endpoint.region,
        further_regions=facts.further_regions,
        isolation=endpoint.isolation,
        domain=None if domain is None else _build_domain_report(domain),
        modules=[] if domain is None else [_build_module_report(module, domain) for module in domain.modules],
        keys=database.keys,
        layout=get_layout().name,
        findings=summaries,
        problems=[finding for finding in summaries if finding.severity is Severity.PROBLEM],
        warnings=[finding.format_line() for finding in findings if finding.is_among_warnings],
        identity=endpoint.identity,
        hosts=services.hosts,
        database=format_display_name(facts.repository) if is_postgresql_url(facts.repository) else "",
        backup=database.last_backup,
        database_servers=_list_database_servers(facts),
        continuous_backup=facts.backups.continuous,
        automatic_backup=facts.backups.automatic,
        missing=[
            MissingItem(item.code.removeprefix("production-"), item.what, item.next_step) for item in facts.missing
        ],
        declared_disk_encryption=facts.declared_disk_encryption,
        emergency_mode_until=facts.emergency_mode_until,
        journal=database.journal,
        not_backed_up=facts.backups.uncovered,
        lacks_own_backups=_lacks_own_backups(facts),
        erasures=facts.erasures,
        ending_keys=facts.ending_keys,
        automatic_rotation=facts.schedule,
        events_since=find_start_of_events(services.list_reports(service_names.EVENT_READER_SERVICE)),
        volumes=services.volumes,
        serving_pods=services.serving_pods,
        gap=next((failure.what for failure in _find_check_failures(facts, failing_regions)), None),
    )


def build_checked_report(facts: HostFacts, failing_regions: Iterable[tuple[str, Path]] = ()) -> StatusReport:
    """Return the status with the result of ``--check``, given the further regions that fail it."""
    findings = [*list_findings(facts), *_find_check_failures(facts, failing_regions)]
    failures = [] if _is_healthy(facts) else ["some or all keys cannot be used"]
    failures += [finding.format_line() for finding in findings if finding.severity is not Severity.NOTE]
    return replace(build_report(facts), findings=_summarize_findings(findings, facts), failed_checks=failures)


def list_failed_checks(facts: HostFacts) -> list[str]:
    """Return all that needs an operator."""
    return build_checked_report(facts).failed_checks or []


def list_findings(facts: HostFacts) -> list[Finding]:
    """Return each finding once, although several processes may report it, with the most urgent first."""
    found = [*service_faults.find_service_faults(facts), *_find_outages(facts), *_find_faults(facts)]
    found += [*facts.missing, *_find_topic_findings(facts)]
    found += _find_hidden_causes(facts, {finding.code: finding for finding in found})
    found += facts.database.replication_findings
    found += _find_drill_findings(facts)
    if facts.domain_state and facts.history_size:
        found += domain_history.find_risks(facts.domain_state, facts.history_size, facts.data)
    return sorted(dict.fromkeys(found), key=lambda finding: list(Severity).index(finding.severity))


def _summarize_findings(findings: list[Finding], facts: HostFacts) -> list[FindingReport]:
    summaries = []
    for finding in findings:
        root = causes.find_root_cause(finding, findings, facts.services.disconnected_hosts)
        cause = None if root is None else CauseReport(root.code, root.what)
        summaries.append(FindingReport(finding.what, finding.next_step, finding.code, finding.severity, cause))
    return summaries


def _find_check_failures(facts: HostFacts, failing_regions: Iterable[tuple[str, Path]]) -> Iterator[Finding]:
    """Yield what only ``--check`` reports, because it must not pass for lack of a backup or of an answer."""
    if facts.database.error is not None:
        what = f"the keys and backups could not be checked: {facts.database.error}"
        step = "check that the database works, and that this user may read it"
        yield Finding("database-not-checked", Severity.MISSING, what, step)
    yield from _find_backup_gap(facts)
    if facts.services.is_serving:
        yield from service_warnings.find_blind_spots(facts)
    for region, data in failing_regions:
        step = format_command("status", "--check", data=data)
        yield Finding("region-check-failed", Severity.PROBLEM, f"the region {region} fails its check", step)


def _is_healthy(facts: HostFacts) -> bool:
    return facts.services.is_serving and not facts.database.key_problems


def _lacks_own_backups(facts: HostFacts) -> bool:
    return is_left_out_of_backups(facts.services, facts.database, facts.backups, has_units=facts.has_units)


def _find_hosts_without_backups(facts: HostFacts) -> Iterator[Finding]:
    if _lacks_own_backups(facts) and not facts.backups.restore_warnings:
        yield other_hosts.NO_BACKUPS_WARNING
    if facts.has_units:
        hosts = [host.name for host in facts.services.hosts]
        yield from other_hosts.find_host_warnings(
            hosts, facts.database.stream_reports, facts.backups.automatic, facts.backups.listing, facts.now
        )


def _find_drill_findings(facts: HostFacts) -> Iterator[Finding]:
    drills = facts.database.drills
    last = facts.backups.automatic
    if drills and last and facts.domain_state:
        yield from drill_status.find_due_drills(drills, last.ways_back, facts.data, facts.now)
        yield from drill_status.find_kept_backups(drills, facts.domain_state, facts.data)


def _find_backup_gap(facts: HostFacts) -> Iterator[Finding]:
    """Yield why the backups do not protect the present keys, unless other findings already say so."""
    backups, step = facts.backups, facts.backups.next_step
    warnings = {found.code: found for found in backups.warnings}
    obstacles = warnings.keys() & {*RIVAL_WARNING_CODES, "drill-failed"}
    is_explained = backups.problems or backups.restore_warnings or obstacles
    if facts.database.error is not None or is_explained or _lacks_own_backups(facts):
        return
    if backups.automatic is not None:
        if backups.automatic.restorable:
            return
        what = f"the backups {automatic_status.describe_restorability(backups.automatic, backups.continuous)}"
        if backups.automatic.is_unread:
            step = f"check the target, and {get_layout().advise_log(service_names.COORDINATOR_SERVICE)}"
    elif unchecked := warnings.get("backups-not-checked"):
        what, step = "the backups could not be checked", unchecked.next_step
    elif facts.database.last_backup is None:
        what = "there is no backup"
    else:  # a file lacks all later keys, and nothing shows that it still exists
        what = "there are no automatic backups"
    yield Finding("no-current-backup", Severity.MISSING, what, step)


def _find_outages(facts: HostFacts) -> Iterator[Finding]:
    """Yield what keeps keys from being used or changed, or soon will."""
    services, components = facts.services, facts.services.components
    yield from volumes.find_space_problems(services.volumes)
    yield from service_warnings.find_failing_module_trails(services.module_reports)
    yield from facts.unit_findings
    if facts.domain_state is not None:
        yield from next_steps.find_active_recovery_members(facts.domain_state, facts.recovery_members, facts.data)
    # The advice for a stopped module would lead to the removal of a recovery member.
    reported = [*facts.disconnected_services, *facts.recovery_members]
    # A module without its HSM refuses changes, and so seems to hang. The advised restart would lose its domain keys.
    without_hsm = tuple(service_warnings.list_modules_without_hsm(facts))
    reported += [member for member in services.slow if member.endswith(without_hsm)]
    restart = partial(next_steps.advise_module_restart, process_ids=services.process_ids, state=facts.domain_state)
    problems = next_steps.find_problems(
        components,
        services.domain,
        facts.data,
        services.disconnected_hosts,
        services.slow,
        reported,
        restart=restart,
        is_in_emergency_mode=bool(facts.emergency_mode_until),
    )
    yield from map(next_steps.refer_to_host_of_module, problems) if services.hosts else problems
    has_primary = components.get("primary", True) and not facts.emergency_mode_until
    is_front_end_connected = components.get("repository") and has_primary
    if facts.database.error is not None and is_postgresql_url(facts.repository) and is_front_end_connected:
        yield next_steps.describe_database_problem(facts.database.error)
    if builtin_database.is_builtin_url(facts.repository):
        agent = services.get_report(service_names.DATABASE_AGENT_SERVICE)
        yield from database_servers.find_problems(agent, facts.emergency_mode_until)
    yield from facts.database.key_problems
    if facts.clock and facts.clock.held_count:
        step = clock.suggest_next_step(facts.clock, facts.data)
        yield Finding("keys-held", Severity.PROBLEM, facts.clock.describe(), step)
    yield from next_steps.find_rotation_problems(services.rotation, facts.data)
    yield from facts.backups.problems


def _find_hidden_causes(facts: HostFacts, found: Mapping[str, Finding]) -> Iterator[Finding]:
    """Yield the causes that no service reports, because only several facts together show them."""
    services = facts.services
    if len(services.disconnected_hosts) == len(services.hosts) > 1 and "host-disconnected" in found:
        step = f"check this host's network, and run {format_remote_command('status')} on another host; "
        step += f"only if the others are down: {found['host-disconnected'].next_step}"
        if "database-primary-unreachable" in found:
            step += f"; to go on decrypting until they are back: {format_command('host', 'emergency', 'on')}"
        yield Finding("host-cut-off", Severity.PROBLEM, "this host reaches no other host, so it may be cut off", step)
    # All regions share one front end, whose health check does not say which of them fails.
    has_other_regions = facts.further_regions or facts.main_data
    has_module = any(not report.problem for report in services.module_reports.values())
    works_here = has_module and facts.database.error is None and not facts.database.key_problems
    if has_other_regions and works_here and found.keys() & {"no-module", "database-unreadable"}:
        what = "the shared front end is not ready, although this region's modules and database answer"
        step = f"find the failing region: {format_command('status', '--check', data=facts.main_data or facts.data)}"
        yield Finding("other-region-failing", Severity.PROBLEM, what, step)


def _find_faults(facts: HostFacts) -> Iterator[Finding]:
    """Yield the warnings that fail the check: something has stopped working, or soon will."""
    if error := facts.domain_error:
        yield Finding("domain-unreadable", Severity.WARNING, error.problem, error.next_step, separator="; ")
    if facts.forgotten_users_step:
        yield Finding("identity-store-forgotten", Severity.WARNING, FORGOTTEN_USERS_PROBLEM, facts.forgotten_users_step)
    yield from facts.backups.restore_warnings
    yield from _find_hosts_without_backups(facts)
    if facts.full_object_store is not None:
        what = f"the disk of {facts.full_object_store} is too full for new objects"
        yield Finding("object-store-full", Severity.WARNING, what, "free space, or enlarge it")
    if facts.waiting_for_take_over:
        what = f"{facts.copy_reason}, so this waits: {', and '.join(facts.waiting_for_take_over)}"
        yield Finding("not-taken-over", Severity.WARNING, what, copy_mark.advise_taking_over(), separator="; ")
    yield from filter(None, [facts.machine_warning])
    if facts.is_growing:
        step = "unless it still runs, repeat your host grow command"
        yield Finding("growth-unfinished", Severity.WARNING, "the move of this host to PostgreSQL is unfinished", step)
    yield from service_warnings.find_faults(facts)
    yield from facts.missing_kmip_warnings
    yield from differing_hosts.describe_differences(facts.differing_hosts)


def _find_topic_findings(facts: HostFacts) -> Iterator[Finding]:
    """Yield the notes, and the findings of topics that choose their own severity."""
    if facts.domain_state is not None:
        for risk in describe_state_risks(facts.domain_state):
            yield Finding(risk.code, Severity.NOTE, risk.what, risk.next_step, separator="; ")
    if facts.clock and not facts.clock.held_count and facts.clock.is_noteworthy:
        step = clock.suggest_next_step(facts.clock, facts.data)
        subject = "time" if facts.clock.gaps else "backup"
        yield Finding("clock-unconfirmed", Severity.NOTE, facts.clock.describe(), step, subject=subject)
    yield from database_servers.find_warnings(_list_database_servers(facts))
    if facts.has_waiting_restore:
        what = f"the data in {facts.data / INSTALL_STAGING_DIRECTORY} is not in use, because this host already has keys"
        step = "repeat an interrupted init, or else move that directory to a new host (docs/how-to/restore.md)"
        yield Finding("restore-not-installed", Severity.NOTE, what, step)
    yield from facts.backups.warnings
    yield from facts.recovery_key_warnings
    yield from kmip_status.find_deletion_warnings(facts.database.kmip_deletions, facts.now / 1000)
    yield from service_warnings.find_recommendations(facts)


def _list_database_servers(facts: HostFacts) -> list[ServerReport]:
    if not builtin_database.is_builtin_url(facts.repository):
        return []
    return database_servers.list_servers(facts.services.get_report(service_names.DATABASE_AGENT_SERVICE))


def _build_domain_report(domain: DomainStatus) -> DomainReport:
    return DomainReport(domain.domain.hex(), domain.version, domain.in_flight, domain.stage)


def _build_module_report(module: ModuleStatus, domain: DomainStatus) -> ModuleReport:
    if not module.reachable:
        state = "unreachable"
    elif module.version is None:
        state = "blank"
    else:
        state = "live" if module.version >= domain.version else "behind"
    return ModuleReport(module.name, module.module.hex(), state, module.version, module.trouble)
