"""Tells modules the current format level, and raises it once all support the next one (``spec/format-level.md``).

The format level determines the newest data formats that services may write. It is stored in the key repository, which
all coordinators of the domain share.
"""

import asyncio
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple, Protocol

from keystead.core.domain.state import DomainState, MemberRole
from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL
from keystead.core.ports import Disk
from keystead.core.protocols import coordination
from keystead.core.protocols.module_session.messages import (
    Greeting,
    Request,
    Response,
    SupportedFormatLevelsResponse,
    UseFormatLevel,
)
from keystead.errors import PeerUnavailable, ProcessesTooOld, Refusal, RepositoryError
from keystead.identifiers import ModuleId, OperatorId
from keystead.persistence.domain.domain_directory import publish_data_format_level
from keystead.services.coordinator.installation.coordinator import EventLogger
from keystead.services.coordinator.installation.ledger import DomainTokenChain

SYNC_INTERVAL_SECONDS: Final = 1.0
"""A restarted module rejects some rare requests until it has been sent the format level."""


class FormatLevelStore(Protocol):
    """Stores the format level."""

    async def read_data_format_level(self) -> int:
        """Return the format level, which limits the data formats that services may write.

        Raises RepositoryUnavailable if the database cannot be read.
        """

    async def increase_data_format_level(self, level: int) -> None:
        """Raise the stored format level, so that services may write newer data formats. The level is never lowered.

        The change is durable on return. Raises RepositoryUnavailable if the database cannot be written.
        """


class ConnectedModule(Protocol):
    """A control connection to a module, with the module's greeting."""

    @property
    def greeting(self) -> Greeting | None:
        """The status message that the module sends when a connection opens; None while it is not connected."""

    async def send_admin_request(self, request: Request) -> Response:
        """Send an administrative request to the security module, and return its response.

        Raises a Refusal if the module rejects the request, and PeerUnavailable if it does not respond.
        """


async def keep_format_level_file_updated(repository: FormatLevelStore, disk: Disk, report: EventLogger) -> None:
    """Keep this host's format level file up to date, whether or not its coordinator is the leader."""
    while True:
        try:
            publish_data_format_level(disk, await repository.read_data_format_level())
        except (RepositoryError, OSError) as error:  # processes that need a higher level wait for the next round
            report("format_level_unknown", reason=str(error))
        await asyncio.sleep(SYNC_INTERVAL_SECONDS)


class _SupportedLevels(NamedTuple):
    """The newest format levels that one run (incarnation) of a module process and its clients can read."""

    incarnation: bytes
    newest: int
    clients: Mapping[OperatorId, int]


class DataFormatUpgrader:
    """Tracks the current format level and the levels that modules can read. Used on the event loop."""

    def __init__(
        self,
        repository: FormatLevelStore,
        modules: Iterable[ConnectedModule],
        ledger: DomainTokenChain,
        report: EventLogger,
    ) -> None:
        """Iterating over ``modules`` yields the modules that are currently configured."""
        self._repository = repository
        self._modules = modules
        self._ledger = ledger
        self._report = report
        self._supported_levels: dict[bytes, _SupportedLevels] = {}

    async def run(self) -> None:
        """Periodically tell the security modules which data formats they may write, until cancelled."""
        while True:
            try:
                await self._send_format_level_to_all_modules(await self._repository.read_data_format_level())
            except RepositoryError as error:
                self._report("format_level_unknown", reason=str(error))
            await asyncio.sleep(SYNC_INTERVAL_SECONDS)

    async def read_status(self) -> coordination.FormatLevelStatus:
        """Return the data format level in use, and the highest level that each module and service supports.

        Raises RepositoryError if the database cannot be read.
        """
        level = await self._repository.read_data_format_level()
        await self._send_format_level_to_all_modules(level)
        connected = {module.greeting.module: module.greeting.incarnation for module in self._modules if module.greeting}
        state, _ = self._ledger.newest
        members = sorted((item.name, item.id) for item in state.members if item.role is MemberRole.ACTIVE)
        return coordination.FormatLevelStatus(
            level,
            MAX_SUPPORTED_FORMAT_LEVEL,
            tuple(
                coordination.SupportedFormatLevel(name, self._get_format_level_of_module(module, connected.get(module)))
                for name, module in members
            ),
            tuple(
                coordination.SupportedFormatLevel(*item)
                for item in sorted(self._collect_format_levels_by_service(state, connected).items())
            ),
        )

    async def increase_data_format_level(self, level: int) -> coordination.FormatLevelStatus:
        """Allow services to write the newer data formats of this level, and return the new status.

        Raises ProcessesTooOld, and changes nothing, unless all of these support the new formats: this coordinator,
        every active security module, and every service that is connected to a module. A module that does not respond
        counts as too old. Raises RepositoryError if the database fails.
        """
        status = await self.read_status()
        behind = [process.name for process in (*status.modules, *status.services) if process.newest < level]
        if behind or status.newest < level:
            raise ProcessesTooOld(
                f"the new data formats (level {level}) are not supported by {', '.join(behind or ['the coordinator'])}"
            )
        await self._repository.increase_data_format_level(level)
        self._report("format_level_raised", number=level)
        return await self.read_status()

    def _collect_format_levels_by_service(
        self, state: DomainState, connected: Mapping[ModuleId, bytes]
    ) -> dict[str, int]:
        """Return the newest data format level that each connected service can read, by its operator name.

        If a service runs as several processes, the lowest of their levels counts.
        """
        names = {operator.id: operator.name for operator in state.operators}
        found: dict[str, int] = {}
        for module, incarnation in connected.items():
            known = self._supported_levels.get(module)
            if known is not None and known.incarnation == incarnation:
                for operator, newest in known.clients.items():
                    name = names.get(operator, operator.hex())
                    found[name] = min(newest, found.get(name, newest))
        return found

    def _get_format_level_of_module(self, module: bytes, incarnation: bytes | None) -> int:
        """Return the highest data format level that a module supports; 0 if it has reported none since it started."""
        known = self._supported_levels.get(module)
        return known.newest if known is not None and known.incarnation == incarnation else 0

    async def _send_format_level_to_all_modules(self, level: int) -> None:
        await asyncio.gather(*(self._send_format_level_to_module(module, level) for module in self._modules))

    async def _send_format_level_to_module(self, module: ConnectedModule, level: int) -> None:
        greeting = module.greeting
        if greeting is None:
            return
        try:
            response = await module.send_admin_request(UseFormatLevel(level))
        except PeerUnavailable, Refusal:
            return
        if isinstance(response, SupportedFormatLevelsResponse):
            self._supported_levels[greeting.module] = _SupportedLevels(
                greeting.incarnation, response.newest, response.clients
            )
