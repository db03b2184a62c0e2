"""Serves operators' requests about installations, status and rotations, in order for each connection."""

import asyncio
from collections.abc import Iterable
from typing import Final

import msgspec

from keystead.core.domain.state import MemberRole
from keystead.core.ports import Buffer, Channel, ChannelHandler
from keystead.core.protocols import coordination
from keystead.errors import FormatLevelError, Refusal, RepositoryError, RotationDenied
from keystead.identifiers import ModuleId
from keystead.services.coordinator.domain_key_rotation.orders import RotationHandler
from keystead.services.coordinator.format_levels import FormatLevels
from keystead.services.coordinator.installation.coordinator import Coordinator
from keystead.services.coordinator.installation.installer import Installer
from keystead.services.coordinator.key_maintenance import DamageDiscarder

MAX_WAITING: Final = 16
"""Maximum number of queued requests per connection. A connection that exceeds it is closed."""


class RequestHandler:
    """Dispatches operators' requests."""

    def __init__(
        self,
        coordinator: Coordinator,
        installers: Iterable[Installer],
        rotations: RotationHandler | None = None,
        discarding: DamageDiscarder | None = None,
        levels: FormatLevels | None = None,
    ) -> None:
        """Without ``rotations``, ``discarding`` or ``levels`` the coordinator does not offer these requests."""
        self._levels = levels
        self._discarding = discarding
        self._rotations = rotations
        self._coordinator = coordinator
        self._installers = installers

    async def answer(self, request: coordination.Request) -> coordination.Answer:
        """Return the response to a request; raises the coordinator's Refusal, or RepositoryError."""
        if isinstance(request, coordination.ReadFormatLevel | coordination.RaiseFormatLevel):
            return await self._about_format_level(request)
        if self._levels is not None and isinstance(request, coordination.Install | coordination.AbandonInstallation):
            await self._levels.require_readable(request)
        return await self._about_domain(request)

    async def _about_domain(self, request: coordination.Request) -> coordination.Answer:
        match request:
            case coordination.Install():
                reported = [installer.position for installer in self._installers if installer.position is not None]
                return coordination.Accepted(await self._coordinator.install(request, reported))
            case coordination.AbandonInstallation():
                return coordination.Accepted(await self._coordinator.abandon(request.approved))
            case coordination.DiscardDamage() if self._discarding is not None:
                return coordination.Accepted(await self._discarding.discard(request.approved))
            case coordination.AwaitInstallation():
                position = await self._coordinator.until_installed(request.version)
                return coordination.InstalledVersion(position.version, position.hash)
            case coordination.OrderRotation() | coordination.ReadRotation():
                return await self._about_rotation(request)
            case _:
                return self.status()

    async def _about_format_level(
        self, request: coordination.ReadFormatLevel | coordination.RaiseFormatLevel
    ) -> coordination.FormatLevelStatus:
        if self._levels is None:
            raise FormatLevelError("this coordinator does not know the format level")
        if isinstance(request, coordination.RaiseFormatLevel):
            return await self._levels.raise_level(request.level)
        return await self._levels.levels()

    async def _about_rotation(
        self, request: coordination.OrderRotation | coordination.ReadRotation
    ) -> coordination.RotationStatus:
        if self._rotations is None:
            raise RotationDenied("this coordinator rotates no domain keys")
        if isinstance(request, coordination.OrderRotation):
            return await self._rotations.order(request)
        return await self._rotations.status()

    def status(self) -> coordination.Status:
        """Return the current status of the domain, its members and the installation."""
        ledger = self._coordinator.ledger
        state, position = ledger.installed
        in_flight = ledger.in_flight
        reached = {
            installer.greeting.module: self._module(ModuleId(installer.greeting.module), installer)
            for installer in self._installers
            if installer.greeting is not None
        }
        offline = {member.id for member in ledger.newest[0].members if member.role is MemberRole.RECOVERY}
        unreached = {
            member: self._module(member, None) for member in ledger.modules() if member not in reached.keys() | offline
        }
        return coordination.Status(
            state.domain_id,
            position.version,
            position.hash,
            None if in_flight is None else in_flight.position.version,
            "" if in_flight is None else in_flight.stage.name.lower(),
            tuple(sorted((reached | unreached).values(), key=lambda module: (module.name, module.module))),
            None if in_flight is None else in_flight.decided,
            None if in_flight is None else in_flight.position.hash,
        )

    def _module(self, module: ModuleId, installer: Installer | None) -> coordination.ModuleStatus:
        ledger = self._coordinator.ledger
        # A module that the token in flight removes is still a member; abandoning that token needs its release.
        member = ledger.newest[0].member(module) or ledger.installed[0].member(module)
        name = "" if member is None else member.name
        if installer is None or installer.greeting is None:
            found = coordination.ModuleStatus(module, name, reachable=False, trouble="the module was never reachable")
        else:
            found = coordination.ModuleStatus(
                module,
                name,
                reachable=installer.reachable,
                incarnation=installer.greeting.incarnation,
                version=None if installer.position is None else installer.position.version,
                trouble=installer.trouble,
                since=installer.since,
                retry=installer.retry,
            )
        return self._with_progress(found)

    def _with_progress(self, found: coordination.ModuleStatus) -> coordination.ModuleStatus:
        """Add the module's progress in the current installation to its status."""
        entry = self._coordinator.ledger.in_flight
        if entry is None:
            return found
        module = ModuleId(found.module)
        return msgspec.structs.replace(
            found,
            promised=module in entry.promises,
            installed=module in entry.installed,
            waited_for=module in entry.missing,
        )


class OperatorConnection(ChannelHandler):
    """An operator's connection. Any invalid message closes it."""

    def __init__(self, handler: RequestHandler) -> None:
        self._handler = handler
        self._channel: Channel | None = None
        self._waiting: asyncio.Queue[coordination.Request] = asyncio.Queue(MAX_WAITING)
        self._answering: asyncio.Task[None] | None = None

    def opened(self, channel: Channel) -> None:
        """Start serving requests."""
        self._channel = channel
        self._answering = asyncio.get_running_loop().create_task(self._answer_all(channel))

    def received(self, message: Buffer) -> None:
        """Queue a request."""
        try:
            self._waiting.put_nowait(coordination.REQUESTS.decode(message))
        except (Refusal, asyncio.QueueFull):
            if self._channel is not None:
                self._channel.close()

    def closed(self) -> None:
        """Stop serving requests."""
        self._channel = None
        if self._answering is not None:
            self._answering.cancel()

    async def _answer_all(self, channel: Channel) -> None:
        while True:
            request = await self._waiting.get()
            try:
                answer = await self._handler.answer(request)
            except Refusal as refusal:
                answer = coordination.RequestRefused(refusal.number, str(refusal))
            except RepositoryError as error:
                answer = coordination.RequestRefused(Refusal.number, str(error))
            channel.send(coordination.ANSWERS.encode(answer))
