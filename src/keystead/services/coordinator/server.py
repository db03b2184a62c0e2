"""Serves operators' requests about installations, status and rotations, in order for each connection."""

import asyncio
from collections.abc import Iterable
from typing import Final

import msgspec

from keystead.core.domain.state import MemberRole
from keystead.core.ports import Buffer, Channel, ChannelHandler
from keystead.core.protocols import coordination
from keystead.errors import FormatLevelError, PeerUnavailable, Refusal, RepositoryError, RotationDenied
from keystead.identifiers import ModuleId
from keystead.services.coordinator.domain_key_rotation.orders import RotationCommandHandler
from keystead.services.coordinator.format_levels import DataFormatUpgrader
from keystead.services.coordinator.installation.coordinator import Coordinator
from keystead.services.coordinator.installation.installer import DomainTokenInstaller
from keystead.services.coordinator.key_maintenance import DamagedKeyRemover
from keystead.services.coordinator.undeletion import KeyUndeleter

MAX_QUEUED_REQUESTS: Final = 16
"""Maximum number of queued requests per connection. A connection that exceeds it is closed."""


class RequestHandler:
    """Dispatches operators' requests."""

    def __init__(
        self,
        coordinator: Coordinator,
        installers: Iterable[DomainTokenInstaller],
        rotations: RotationCommandHandler | None = None,
        discarding: DamagedKeyRemover | None = None,
        levels: DataFormatUpgrader | None = None,
        undeleter: KeyUndeleter | None = None,
    ) -> None:
        """If an optional argument is None, the corresponding requests are not supported."""
        self._undeleter = undeleter
        self._levels = levels
        self._discarder = discarding
        self._rotations = rotations
        self._coordinator = coordinator
        self._installers = installers

    async def handle(self, request: coordination.Request) -> coordination.Response:
        """Return the response to a request. Raises Refusal, PeerUnavailable or RepositoryError."""
        if isinstance(request, coordination.GetFormatLevelRequest | coordination.RaiseFormatLevelRequest):
            return await self._get_or_increase_format_level(request)
        if self._rotations is not None and isinstance(request, coordination.RotationScheduleRequest):
            return await self._rotations.read_schedule()
        if self._undeleter is not None and isinstance(request, coordination.UndeleteKeysRequest):
            return coordination.AcceptedResponse(await self._undeleter.undelete_keys(request.approved))
        return await self._handle_domain_request(request)

    async def _handle_domain_request(self, request: coordination.Request) -> coordination.Response:
        match request:
            case coordination.InstallDomainTokenRequest():
                reported = [installer.position for installer in self._installers if installer.position is not None]
                return coordination.AcceptedResponse(await self._coordinator.install_domain_token(request, reported))
            case coordination.AbandonDomainTokenRequest():
                return coordination.AcceptedResponse(
                    await self._coordinator.abandon_pending_domain_token(request.approved)
                )
            case coordination.DiscardDamagedKeysRequest() if self._discarder is not None:
                return coordination.AcceptedResponse(await self._discarder.remove_damaged_key_data(request.approved))
            case coordination.WaitForDomainVersionRequest():
                position = await self._coordinator.wait_until_installed(request.version)
                return coordination.InstalledDomainVersion(position.version, position.hash)
            case coordination.SignedRotationCommand() | coordination.RotationStatusRequest():
                return await self._handle_rotation_request(request)
            case _:
                return self.build_domain_status()

    async def _get_or_increase_format_level(
        self, request: coordination.GetFormatLevelRequest | coordination.RaiseFormatLevelRequest
    ) -> coordination.FormatLevelStatus:
        if self._levels is None:
            raise FormatLevelError("data format upgrades are not enabled on this coordinator")
        if isinstance(request, coordination.RaiseFormatLevelRequest):
            return await self._levels.increase_data_format_level(request.level)
        return await self._levels.read_status()

    async def _handle_rotation_request(
        self, request: coordination.SignedRotationCommand | coordination.RotationStatusRequest
    ) -> coordination.RotationStatus:
        if self._rotations is None:
            raise RotationDenied("domain key rotation is not enabled on this coordinator")
        if isinstance(request, coordination.SignedRotationCommand):
            return await self._rotations.execute_rotation_command(request)
        return await self._rotations.read_status()

    def build_domain_status(self) -> coordination.DomainStatus:
        """Return the status of the domain and its members, including the progress of any pending domain change."""
        ledger = self._coordinator.ledger
        state, position = ledger.installed
        in_flight = ledger.installation_in_progress
        reached = {
            installer.greeting.module: self._build_module_status(ModuleId(installer.greeting.module), installer)
            for installer in self._installers
            if installer.greeting is not None
        }
        offline = {member.id for member in ledger.newest[0].members if member.role is MemberRole.RECOVERY}
        unreached = {
            member: self._build_module_status(member, None)
            for member in ledger.list_members()
            if member not in reached.keys() | offline
        }
        return coordination.DomainStatus(
            state.domain_id,
            position.version,
            position.hash,
            None if in_flight is None else in_flight.position.version,
            "" if in_flight is None else in_flight.stage.name.lower(),
            tuple(sorted((reached | unreached).values(), key=lambda module: (module.name, module.module))),
            None if in_flight is None else in_flight.decided,
            None if in_flight is None else in_flight.position.hash,
        )

    def _build_module_status(
        self, module: ModuleId, installer: DomainTokenInstaller | None
    ) -> coordination.ModuleStatus:
        ledger = self._coordinator.ledger
        # A module that the pending token removes is still a member: that token can be abandoned only with the module's
        # signed consent.
        member = ledger.newest[0].find_member(module) or ledger.installed[0].find_member(module)
        name = "" if member is None else member.name
        if installer is None or installer.greeting is None:
            status = coordination.ModuleStatus(module, name, reachable=False, trouble="the module was never reachable")
        else:
            status = coordination.ModuleStatus(
                module,
                name,
                reachable=installer.reachable,
                incarnation=installer.greeting.incarnation,
                version=None if installer.position is None else installer.position.version,
                trouble=installer.trouble,
                since=installer.failing_since,
                retry=installer.next_retry_at,
            )
        return self._add_progress_to_module_status(status)

    def _add_progress_to_module_status(self, status: coordination.ModuleStatus) -> coordination.ModuleStatus:
        """Add to a module's status how far the module has got with the pending domain change."""
        entry = self._coordinator.ledger.installation_in_progress
        if entry is None:
            return status
        module = ModuleId(status.module)
        return msgspec.structs.replace(
            status,
            promised=module in entry.promises,
            installed=module in entry.installed,
            waited_for=module in entry.pending_members,
        )


class OperatorConnection(ChannelHandler):
    """An operator's connection. Any invalid message closes it."""

    def __init__(self, handler: RequestHandler) -> None:
        self._handler = handler
        self._channel: Channel | None = None
        self._queue: asyncio.Queue[coordination.Request] = asyncio.Queue(MAX_QUEUED_REQUESTS)
        self._serving_task: asyncio.Task[None] | None = None

    def on_channel_open(self, channel: Channel) -> None:
        """Start serving requests."""
        self._channel = channel
        self._serving_task = asyncio.get_running_loop().create_task(self._serve_requests(channel))

    def on_channel_message(self, message: Buffer) -> None:
        """Queue a request."""
        try:
            self._queue.put_nowait(coordination.REQUEST_CODEC.decode(message))
        except Refusal, asyncio.QueueFull:
            if self._channel is not None:
                self._channel.close()

    def on_channel_close(self) -> None:
        """Stop serving requests."""
        self._channel = None
        if self._serving_task is not None:
            self._serving_task.cancel()

    async def _serve_requests(self, channel: Channel) -> None:
        while True:
            request = await self._queue.get()
            try:
                response = await self._handler.handle(request)
            except Refusal as refusal:
                response = coordination.ErrorResponse(refusal.number, str(refusal))
            except (RepositoryError, PeerUnavailable) as error:
                response = coordination.ErrorResponse(Refusal.number, str(error))
            channel.send(coordination.RESPONSE_CODEC.encode(response))
