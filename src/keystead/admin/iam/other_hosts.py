"""Tells operators which version of the identity store the other hosts use (``spec/identity-store.md``, section 6)."""

import asyncio
import time
from collections.abc import Collection
from pathlib import Path
from typing import Final

from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.domain.host_removal import read_host_history
from keystead.core.domain.hosts import group_services_by_host
from keystead.core.domain.state import DomainState, Permission
from keystead.core.identities import store_reports
from keystead.errors import KeysteadError
from keystead.host.advice import format_remote_command
from keystead.host.terminal import ExitStatus, print_message
from keystead.host.waiting import poll_async
from keystead.identifiers import OperatorId
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.stores.identity_store_reports import read_store_reports

_WAIT_SECONDS: Final = 2 * store_reports.REPORT_INTERVAL_SECONDS


def warn_of_hosts_without_change(data: Path, database_url: str, own: OperatorId, generation: int) -> ExitStatus:
    """Wait briefly until all other hosts report this generation. Name those that do not, and return ``WAITING``."""
    try:
        domain = read_domain(DomainDocumentLocation(data=data))
        others = domain.state.get_operators_with_permission(Permission.VOUCH).keys() - {own}
        if others and (lacking := asyncio.run(_wait_for_hosts(database_url, domain.state, others, generation))):
            print_message(
                f"warning: the change is stored, but not confirmed by {', '.join(_name_hosts(domain, lacking))}",
                "what it revokes may still work there. A stopped host gets the change after it starts; "
                f"on a running one, see {format_remote_command('status')}. A host that is cut off also issues sessions "
                "for a minute (docs/how-to/assume-a-role.md#sessions-from-a-host-that-was-cut-off)",
            )
        else:
            return ExitStatus.DONE
    except (KeysteadError, OSError) as error:  # the command must still print its result, such as a new secret
        print_message(f"warning: the change is stored, but whether the other hosts have it is unknown: {error}")
    return ExitStatus.WAITING


async def _wait_for_hosts(url: str, state: DomainState, services: set[OperatorId], generation: int) -> set[OperatorId]:
    """Return the authentication services that do not report the generation in time."""
    lacking = services
    async with open_database_context(url) as database:
        async for _ in poll_async(_WAIT_SECONDS, interval_seconds=0.1):
            reports = await read_store_reports(database, state)
            lacking = services - {report.operator for report in reports.values() if report.generation >= generation}
            if not lacking:
                break
    return lacking


def _name_hosts(domain: DomainDirectory, services: Collection[OperatorId]) -> list[str]:
    """Return the host of each service, or the service's own name if its host is unknown, as in a pod."""
    by_host = group_services_by_host(domain.state, read_host_history(domain))
    hosts = {part.id: host for host, parts in by_host.items() for part in parts}
    return sorted(hosts.get(service.id, service.name) for service in domain.state.operators if service.id in services)


async def is_newer_store_in_use(database_url: str, state: DomainState, generation: int) -> bool:
    """Return whether a host is serving with a higher generation; raises RepositoryError."""
    detector = store_reports.LagDetector()
    async with open_database_context(database_url) as database:
        async for _ in poll_async(store_reports.MAX_SILENCE_SECONDS, interval_seconds=0.1):
            reports = await read_store_reports(database, state)
            if all(report.generation <= generation for report in reports.values()):
                return False
            detector.observe(reports, time.monotonic())
            if detector.find_newest_generation(time.monotonic()) > generation:
                return True
    return False
