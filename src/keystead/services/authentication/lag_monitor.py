"""Exchanges reports on the identity store through the database, which hosts may reach without reaching each other."""

import asyncio
import math
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from keystead.core.domain.state import DomainState, Permission
from keystead.core.identities import store_reports
from keystead.core.identities.primary_contact import PrimaryContact
from keystead.core.ports import Clock, Disk
from keystead.errors import RepositoryError
from keystead.persistence.database import Database
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.stores.identity_store_reports import read_store_reports, write_store_report
from keystead.persistence.stores.shared_store import IDENTITY_STORE_NAME, fetch_encrypted_file, fetch_generation
from keystead.services.authentication.credentials import CredentialStore
from keystead.services.authentication.error_reporting import report_errors
from keystead.transport.modules.session_keeper import OperatorIdentity

_MISSED_GENERATION_FILE: Final = "missed-generation"
_READ_INTERVAL_SECONDS: Final = 1.0
_CHANGE_POLL_INTERVAL_SECONDS: Final = 0.25
"""Short, because a command on another host waits for the report of its change."""


class LagMonitor:
    """Marks a process's identity store as outdated while it is missing, or a serving host has a newer one.

    Also notices when the host is cut off from the database. ``run`` needs its own event loop.
    """

    def __init__(
        self,
        credentials: CredentialStore,
        disk: Disk,
        state: Callable[[], DomainState],
        clock: Clock,
        report_error: Callable[[str], None],
    ) -> None:
        """``disk`` is the service's directory, and ``state`` returns the newest state of the domain."""
        self._credentials = credentials
        self._state = state
        self._clock = clock
        self._report_error = report_error
        self._disk = disk
        stored = disk.read(_MISSED_GENERATION_FILE) or b""
        self._missed_generation = int(stored) if stored.isdigit() else 0
        self._detector = store_reports.LagDetector()
        self._contact = PrimaryContact()
        self._reports: store_reports.StoreReports = {}
        self._last_poll = (-math.inf, 0)
        """When the last answered poll of the primary began, and the generation that it found."""

    def is_cut_off(self) -> bool:
        """Return whether other hosts may have made changes for over a minute without this process learning of them."""
        return self._contact.is_lost(self._clock.monotonic()) and self._has_other_hosts()

    def list_unconfirmed_services(self, seconds_ago: float) -> list[str]:
        """Return the authentication services that are not known to have every change that was stored by then."""
        if not self._has_other_hosts():
            return []
        polled_at, generation = self._last_poll
        is_recent = polled_at >= self._clock.monotonic() - seconds_ago
        confirmed = {one.operator for one in self._reports.values() if is_recent and one.generation >= generation}
        services = self._state().get_operators_with_permission(Permission.VOUCH)
        return sorted(service.name for operator, service in services.items() if operator not in confirmed)

    def resume(self) -> None:
        """Go on refusing requests if the host did so before this start. Call it before the service listens."""
        now = self._clock.monotonic()
        self._detector = store_reports.LagDetector(self._missed_generation, now)
        self._credentials.is_lagging = self._detector.check_lag(self._credentials.file.generation, now)

    async def run(self, database_url: str, reporter: OperatorIdentity | None, is_serving: Callable[[], bool]) -> None:
        """Run until cancelled. Only one process of a host reports, and the others pass None as ``reporter``."""
        async with open_database_context(database_url) as database, asyncio.TaskGroup() as tasks:
            tasks.create_task(self._poll_primary(database))
            if reporter is not None:
                tasks.create_task(self._write_reports(database, reporter, is_serving))
            while True:
                await asyncio.sleep(_READ_INTERVAL_SECONDS)
                with report_errors(self._report_error):
                    await self._compare_with_database(database)
                    if reporter is not None:
                        self._remember_lag()

    async def _poll_primary(self, database: Database) -> None:
        while True:
            polled_at = self._clock.monotonic()
            with report_errors(self._report_error), suppress(RepositoryError):  # other tasks report that
                generation = await fetch_generation(database, IDENTITY_STORE_NAME)
                self._last_poll = polled_at, generation
                self._contact.observe(polled_at, is_behind=generation > self._credentials.file.generation)
            await asyncio.sleep(_READ_INTERVAL_SECONDS)

    async def _compare_with_database(self, database: Database) -> None:
        if self._credentials.file.ciphertext is None:
            # A new host has no store if all others were lost before they sent it. It would reject every access key.
            self._credentials.is_lagging = await fetch_encrypted_file(database, IDENTITY_STORE_NAME) is not None
            return
        if self._has_other_hosts():
            with suppress(RepositoryError):  # other tasks report that. The known reports still have to grow old
                self._reports = await read_store_reports(database, self._state())
                self._detector.observe(self._reports, self._clock.monotonic())
        generation = self._credentials.file.generation
        self._credentials.is_lagging = self._detector.check_lag(generation, self._clock.monotonic())

    def _remember_lag(self) -> None:
        generation = self._detector.missing_generation
        if self._credentials.is_lagging and generation != self._missed_generation:
            self._disk.write(_MISSED_GENERATION_FILE, b"%d" % generation)
            self._missed_generation = generation

    async def _write_reports(
        self, database: Database, reporter: OperatorIdentity, is_serving: Callable[[], bool]
    ) -> None:
        reported_generation, due = 0, 0.0
        while True:
            await asyncio.sleep(_CHANGE_POLL_INTERVAL_SECONDS)
            with report_errors(self._report_error), suppress(RepositoryError):
                generation, now = self._credentials.file.generation, self._clock.monotonic()
                if generation == reported_generation and now < due:
                    continue
                reported_generation, due = generation, now + store_reports.REPORT_INTERVAL_SECONDS
                if self._has_other_hosts():
                    report = store_reports.StoreReport(reporter.operator, generation, is_serving(), self._clock.now())
                    signed = store_reports.sign_report(report, reporter.key)
                    await write_store_report(database, reporter.operator, signed)

    def _has_other_hosts(self) -> bool:
        return len(self._state().get_operators_with_permission(Permission.VOUCH)) > 1
