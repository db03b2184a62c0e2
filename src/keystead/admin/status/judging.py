"""Decides from the facts of a host what is wrong with it, and whether ``keystead status --check`` fails."""

from collections.abc import Iterator

from keystead.admin.backup.status import automatic_status, other_hosts
from keystead.admin.common import differing_hosts
from keystead.admin.common.problem import Problem
from keystead.admin.kmip import status as kmip_status
from keystead.admin.provision.database import database_servers
from keystead.admin.provision.database.database_servers import ServerReport
from keystead.admin.repository import clock
from keystead.admin.status import next_steps, service_warnings, volumes
from keystead.admin.status.event_reach import find_start_of_events
from keystead.admin.status.facts import HostFacts, is_left_out_of_backups
from keystead.admin.status.report import DomainReport, ModuleReport, StatusReport
from keystead.core.domain.change_preview import list_state_warnings
from keystead.core.protocols.coordination import DomainStatus, ModuleStatus
from keystead.host import builtin_database, service_names
from keystead.host.advice import complete_commands
from keystead.persistence.engines.engine import format_display_name, is_postgresql_url


def build_report(facts: HostFacts) -> StatusReport:
    """Return the status of a host."""
    services, database, endpoint = facts.services, facts.database, facts.endpoint
    domain = services.domain
    are_other_keys_usable = services.is_serving and len(database.key_problems) == 1
    warnings = dict.fromkeys([*_find_faults(facts), *_find_recommendations(facts)])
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
        problems=[
            Problem(complete_commands(problem.what), complete_commands(problem.next_step))
            for problem in _find_problems(facts)
        ],
        warnings=list(map(complete_commands, warnings)),
        identity=endpoint.identity,
        hosts=services.hosts,
        database=format_display_name(facts.repository) if is_postgresql_url(facts.repository) else "",
        backup=database.last_backup,
        database_servers=_list_database_servers(facts),
        continuous_backup=facts.backups.continuous,
        automatic_backup=facts.backups.automatic,
        missing=facts.missing,
        declared_disk_encryption=facts.declared_disk_encryption,
        emergency_mode_until=facts.emergency_mode_until,
        journal=database.journal,
        not_backed_up=facts.backups.uncovered,
        lacks_own_backups=_lacks_own_backups(facts),
        erasures=facts.erasures,
        ending_keys=facts.ending_keys,
        events_since=find_start_of_events(services.list_reports(service_names.EVENT_READER_SERVICE)),
        volumes=services.volumes,
    )


def list_failed_checks(facts: HostFacts) -> list[str]:
    """Return all that needs an operator. Recommendations and erasures that are not final are no failures."""
    failures = [] if _is_healthy(facts) else ["some or all keys cannot be used"]
    failures += [f"{problem.what}; next: {problem.next_step}" for problem in _find_problems(facts)]
    failures += _find_faults(facts)
    failures += [f"{item.what}; next: {item.next_step}" for item in facts.missing]
    if facts.database.error is not None:
        failures.append(f"the keys and backups could not be checked: {facts.database.error}")
    elif gap := _describe_backup_gap(facts):
        failures.append(f"{gap}; next: {facts.backups.next_step}")
    if facts.services.is_serving:
        failures += service_warnings.find_blind_spots(facts)
    return list(map(complete_commands, dict.fromkeys(failures)))


def _is_healthy(facts: HostFacts) -> bool:
    return facts.services.is_serving and not facts.database.key_problems


def _lacks_own_backups(facts: HostFacts) -> bool:
    return is_left_out_of_backups(facts.services, facts.database, facts.backups, has_units=facts.has_units)


def _find_hosts_without_backups(facts: HostFacts) -> Iterator[str]:
    if _lacks_own_backups(facts) and not facts.backups.restore_warnings:
        yield other_hosts.NO_BACKUPS_WARNING
    if facts.has_units:
        hosts = [host.name for host in facts.services.hosts]
        yield from other_hosts.find_host_warnings(
            hosts, facts.database.stream_reports, facts.backups.automatic, facts.now
        )


def _describe_backup_gap(facts: HostFacts) -> str | None:
    """Return why the backups do not protect the present keys, unless the problems already say so."""
    if facts.backups.problems:
        return None
    if facts.backups.automatic is not None:
        state = automatic_status.describe_restorability(facts.backups.automatic, facts.backups.continuous)
        return None if facts.backups.automatic.restorable else f"the backups {state}"
    # The database also knows the backups that jobs and other hosts take.
    last = facts.database.last_backup
    if last is None:
        return "there is no backup"
    if facts.now - last.taken > automatic_status.MAX_BACKUP_AGE_MS:
        return "there is no backup of the last two days"
    return None


def _find_problems(facts: HostFacts) -> Iterator[Problem]:
    services = facts.services
    components = dict(services.components)
    if facts.emergency_mode_until:  # the missing primary is reported with the mode
        components.pop("primary", None)
    disconnected = [host.name for host in services.hosts if not host.connected]
    yield from volumes.find_space_problems(services.volumes)
    if any(volume.is_full and volume.name != volumes.ARCHIVE_VOLUME_NAME for volume in services.volumes):
        components.pop("modules", None)  # they answer, but cannot write their audit trails
    yield from facts.unit_problems
    yield from next_steps.find_problems(
        components,
        services.domain,
        facts.data,
        facts.endpoint.isolation,
        disconnected,
        services.slow,
        facts.disconnected_services,
    )
    is_front_end_connected = components.get("repository") and components.get("primary", not facts.emergency_mode_until)
    if facts.database.error is not None and is_postgresql_url(facts.repository) and is_front_end_connected:
        yield next_steps.describe_database_problem(facts.database.error)
    if builtin_database.is_builtin_url(facts.repository):
        agent = services.get_report(service_names.DATABASE_AGENT_SERVICE)
        yield from database_servers.find_problems(agent, facts.emergency_mode_until)
    yield from facts.database.key_problems
    if facts.clock and facts.clock.held_count:
        yield Problem(facts.clock.describe(), clock.suggest_next_step(facts.clock, facts.data))
    yield from next_steps.find_rotation_problems(services.rotation, facts.data)
    yield from facts.backups.problems


def _find_faults(facts: HostFacts) -> Iterator[str]:
    """Yield the warnings that fail the check: something has stopped working, or soon will."""
    if facts.domain_error:
        yield facts.domain_error
    if facts.backups.automatic is None:
        yield from facts.database.backup_warnings
    yield from facts.backups.restore_warnings
    yield from _find_hosts_without_backups(facts)
    if facts.full_object_store is not None:
        yield f"the disk of {facts.full_object_store} is too full for new objects: free space, or enlarge it"
    if facts.is_growing:
        yield "the move of this host to PostgreSQL is unfinished: unless it still runs, repeat your host grow command"
    yield from service_warnings.find_faults(facts)
    yield from facts.missing_kmip_warnings
    yield from differing_hosts.describe_differences(facts.differing_hosts)


def _find_recommendations(facts: HostFacts) -> Iterator[str]:
    """Yield the warnings that pass the check, because an operator may have chosen this state."""
    if facts.domain_state is not None:
        yield from list_state_warnings(facts.domain_state)
    yield from facts.unit_warnings
    if facts.clock and not facts.clock.held_count and any(gap.is_long for gap in facts.clock.gaps):
        yield f"{facts.clock.describe()}: {clock.suggest_next_step(facts.clock, facts.data)}"
    yield from database_servers.list_warnings(_list_database_servers(facts))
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
