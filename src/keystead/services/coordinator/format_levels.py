"""Sends modules the current format level, and raises it once all support the next one (``spec/format-level.md``).

The level is stored in the key repository, which all coordinators of the domain share.
"""

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final, NamedTuple, Protocol

from keystead.core.domain.change_request import APPROVED_CODEC
from keystead.core.domain.change_request import format_level as request_level
from keystead.core.domain.domain_token import BODY_CODEC, CODEC
from keystead.core.domain.state import DomainState, MemberRole
from keystead.core.format_level import NEWEST, OLDEST
from keystead.core.ports import Disk
from keystead.core.protocols import coordination
from keystead.core.protocols.module_session.messages import Answer, Greeting, ReadableLevel, Request, UseFormatLevel
from keystead.errors import FormatError, NeedsHigherLevel, PeerUnavailable, ProcessesTooOld, Refusal, RepositoryError
from keystead.identifiers import ModuleId, OperatorId
from keystead.persistence.domain_directory import publish_format_level
from keystead.services.coordinator.installation.coordinator import Reporter
from keystead.services.coordinator.installation.ledger import Ledger

INTERVAL: Final = 1.0
"""A restarted module rejects some rare requests until it has been sent the format level."""


class LevelRepository(Protocol):
    """Stores the format level."""

    async def level(self) -> int:
        """Return the current format level; raises RepositoryUnavailable."""

    async def raise_level(self, level: int) -> None:
        """Raise the level durably; a lower one changes nothing. Raises RepositoryUnavailable."""


class GreetedModule(Protocol):
    """A control connection to a module, with the module's greeting."""

    @property
    def greeting(self) -> Greeting | None:
        """The module's greeting; None while it is not connected."""

    async def control(self, request: Request) -> Answer:
        """Send a request and return the response; raises the module's Refusal, or PeerUnavailable."""


async def publish(repository: LevelRepository, disk: Disk) -> None:
    """Keep this host's format level file up to date, whether or not its coordinator is the leader."""
    while True:
        with suppress(RepositoryError, OSError):  # processes that need a higher level wait for the next round
            publish_format_level(disk, await repository.level())
        await asyncio.sleep(INTERVAL)


class _Readable(NamedTuple):
    """The newest format levels that one incarnation of a module and its clients can read."""

    incarnation: bytes
    newest: int
    clients: Mapping[OperatorId, int]


class FormatLevels:
    """Tracks the current format level and the levels that modules can read. Used on the event loop."""

    def __init__(
        self, repository: LevelRepository, modules: Iterable[GreetedModule], ledger: Ledger, report: Reporter
    ) -> None:
        """``modules`` has the current modules."""
        self._repository = repository
        self._modules = modules
        self._ledger = ledger
        self._report = report
        self._readable: dict[bytes, _Readable] = {}

    async def run(self) -> None:
        """Send the format level to the modules periodically until cancelled."""
        while True:
            try:
                await self._tell_all(await self._repository.level())
            except RepositoryError as error:
                self._report("format_level_unknown", reason=str(error))
            await asyncio.sleep(INTERVAL)

    async def levels(self) -> coordination.FormatLevelStatus:
        """Return the current format level and the newest that each active member can read; raises RepositoryError."""
        level = await self._repository.level()
        await self._tell_all(level)
        connected = {module.greeting.module: module.greeting.incarnation for module in self._modules if module.greeting}
        state, _ = self._ledger.newest
        members = sorted((one.name, one.id) for one in state.members if one.role is MemberRole.ACTIVE)
        return coordination.FormatLevelStatus(
            level,
            NEWEST,
            tuple(
                coordination.ProcessLevel(name, self._newest(module, connected.get(module))) for name, module in members
            ),
            tuple(coordination.ProcessLevel(*one) for one in sorted(self._services(state, connected).items())),
        )

    def newest_level(self, module: GreetedModule) -> int:
        """Return the newest level that a connected module can read; 0 if it has not reported one yet."""
        greeting = module.greeting
        return 0 if greeting is None else self._newest(greeting.module, greeting.incarnation)

    async def raise_level(self, level: int) -> coordination.FormatLevelStatus:
        """Raise the format level, and return the new status.

        Raises ProcessesTooOld, and changes nothing, if a member does not respond, or if this coordinator, an active
        member or a process with a session cannot read the level. Also raises RepositoryError.
        """
        found = await self.levels()
        behind = [one.name for one in (*found.modules, *found.services) if one.newest < level]
        if behind or found.newest < level:
            raise ProcessesTooOld(f"format level {level} is not read by {', '.join(behind or ['the coordinator'])}")
        await self._repository.raise_level(level)
        self._report("format_level_raised", number=level)
        return await self.levels()

    async def require_readable(self, request: coordination.Install | coordination.AbandonInstallation) -> None:
        """Raise NeedsHigherLevel if processes of an earlier version could not verify the approved change request.

        Raises FormatError, RepositoryError.
        """
        if isinstance(request, coordination.Install):
            approved = BODY_CODEC.decode(CODEC.decode(request.token).body).approved
        else:
            approved = APPROVED_CODEC.decode(request.approved)
        if request_level(approved) > await self._repository.level():
            raise NeedsHigherLevel(
                "processes of an earlier version cannot read this request: it has the permission link or "
                "identify, or a signature over SHA-256. Finish the upgrade first: keystead upgrade finish"
            )

    def _services(self, state: DomainState, connected: Mapping[ModuleId, bytes]) -> dict[str, int]:
        """Return the lowest level that the processes of each operator read, by the operator's name."""
        names = {operator.id: operator.name for operator in state.operators}
        found: dict[str, int] = {}
        for module, incarnation in connected.items():
            known = self._readable.get(module)
            if known is not None and known.incarnation == incarnation:
                for operator, newest in known.clients.items():
                    name = names.get(operator, operator.hex())
                    found[name] = min(newest, found.get(name, newest))
        return found

    def _newest(self, module: bytes, incarnation: bytes | None) -> int:
        """Return the newest level that a module can read; 0 if its current incarnation has not reported one."""
        known = self._readable.get(module)
        return known.newest if known is not None and known.incarnation == incarnation else 0

    async def _tell_all(self, level: int) -> None:
        await asyncio.gather(*(self._tell(module, level) for module in self._modules))

    async def _tell(self, module: GreetedModule, level: int) -> None:
        greeting = module.greeting
        if greeting is None or self._newest(greeting.module, greeting.incarnation) == OLDEST:
            return  # a module of the oldest level closes the connection each time
        try:
            answer = await module.control(UseFormatLevel(level))
        except FormatError:
            self._readable[greeting.module] = _Readable(greeting.incarnation, OLDEST, {})
        except (PeerUnavailable, Refusal):
            return
        else:
            if isinstance(answer, ReadableLevel):
                self._readable[greeting.module] = _Readable(greeting.incarnation, answer.newest, answer.clients)
