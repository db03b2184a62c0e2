"""Executes operators' rotation commands, reports the rotation status, and collects domain key usage from modules."""

import asyncio
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from keystead.core.domain_key_rotation.repository import RotationRepository
from keystead.core.domain_key_rotation.rotation import (
    Rotation,
    RotationCause,
    RotationEvent,
    RotationStage,
)
from keystead.core.protocols import coordination
from keystead.core.protocols.module_session.rewrapping import (
    decode_domain_key_usage_response,
    encode_domain_key_usage_request,
)
from keystead.errors import KeysteadError, PeerUnavailable, RotationDenied, WrongDomain
from keystead.identifiers import DomainKeyId, ModuleId, OperatorId
from keystead.services.coordinator.domain_key_rotation.rewrapping import Rewrapper
from keystead.services.coordinator.domain_key_rotation.rotator import Rotator
from keystead.services.coordinator.installation.ledger import DomainTokenChain
from keystead.transport.modules.frame_client import ModuleBatchClient
from keystead.transport.modules.module_client import ModuleClient

KEY_USAGE_POLL_INTERVAL_SECONDS: Final = 5.0


class RotationCommandHandler:
    """Executes operators' commands and status requests for domain key rotations. Used on the event loop."""

    def __init__(
        self,
        ledger: DomainTokenChain,
        rotator: Rotator,
        rewrapping: Rewrapper,
        rotations: RotationRepository,
        frame_client: ModuleBatchClient,
    ) -> None:
        self._ledger = ledger
        self._rotator = rotator
        self._rewrapper = rewrapping
        self._rotations = rotations
        self._frame_client = frame_client

    async def execute_rotation_command(
        self, request: coordination.SignedRotationCommand
    ) -> coordination.RotationStatus:
        """Execute an operator's signed rotation command, and return the new status.

        Raises UnknownOperator, NotPermitted, SignatureError, WrongDomain, RepositoryError, and RotationDenied if the
        command does not match the current rotation.
        """
        order = self._verify_rotation_command(request)
        if order.action is coordination.RotationAction.BEGIN:
            await self._start_rotation(order)
        else:
            await self._rotator.modify_rotation_record(lambda rotation: _apply_rotation_command(rotation, order))
        return await self.read_status()

    async def read_status(self) -> coordination.RotationStatus:
        """Return the status of the latest rotation; raises RepositoryError."""
        rotation, left = await self._rotator.read_progress()
        state, _ = self._ledger.installed
        listed = [DomainKeyId(entry.id) for entry in state.domain_keys]
        usages = zip(listed, await self._rotations.list_usage(listed), strict=True)
        obstacles = await self._rotator.list_reasons_to_keep_old_keys()
        return coordination.RotationStatus(
            domain=state.domain_id,
            number=0 if rotation is None else rotation.number,
            orders=0 if rotation is None else rotation.orders,
            stage="" if rotation is None else rotation.stage.name.lower(),
            cause="" if rotation is None else rotation.cause.name.lower(),
            begun=0 if rotation is None else rotation.begun,
            paused=rotation is not None and rotation.is_paused,
            limit=0 if rotation is None else rotation.limit,
            done=0 if rotation is None else rotation.rewrapped,
            left=left,
            left_behind=self._rotator.remaining.left_behind,
            rate=0 if rotation is not None and rotation.is_stopped else self._rewrapper.pace.rate,
            old=() if rotation is None else rotation.old,
            new=_find_new_domain_key(rotation, listed),
            obstacles=tuple(obstacle.text for obstacle in obstacles),
            obstacle_codes=tuple(obstacle.code.value for obstacle in obstacles),
            trouble=self._describe_blocker(rotation),
            counts=tuple(
                [coordination.DomainKeyUsageCounts(key, usage.operations, usage.refusals) for key, usage in usages]
            ),
        )

    async def read_schedule(self) -> coordination.RotationSchedule:
        """Return the state of automatic rotation; raises RepositoryError."""
        return await self._rotator.read_schedule()

    async def poll_domain_key_usage(self, report_failure: Callable[[str], object]) -> None:
        """Collect the domain key usage of all modules until cancelled."""
        while True:
            for module in self._frame_client.modules:
                try:
                    await self._collect_key_usage_from_module(module)
                except PeerUnavailable:
                    continue  # nothing is lost: modules report running totals since their start
                except (KeysteadError, TimeoutError) as error:
                    report_failure(str(error) or "a module does not answer")
            await asyncio.sleep(KEY_USAGE_POLL_INTERVAL_SECONDS)

    async def _collect_key_usage_from_module(self, module: ModuleClient) -> None:
        greeting = module.greeting
        response = decode_domain_key_usage_response(
            await self._frame_client.send_to_module(module, encode_domain_key_usage_request())
        )
        state, _ = self._ledger.newest
        # A module also reports every domain key that was dropped since its start.
        present = {entry.id for entry in state.domain_keys}
        usages = [usage for usage in response.usages if usage.domain_key in present]
        if greeting is not None:
            await self._rotations.record_usage(ModuleId(greeting.module), greeting.incarnation, usages)

    def _verify_rotation_command(self, request: coordination.SignedRotationCommand) -> coordination.RotationCommand:
        state, _ = self._ledger.newest
        operator = state.require_approver_or_submitter(OperatorId(request.operator), "the signer of the order")
        order = coordination.verify_rotation_command(request, operator.public_key)
        if order.domain != state.domain:
            raise WrongDomain("the rotation command is for another domain")
        return order

    async def _start_rotation(self, order: coordination.RotationCommand) -> None:
        if order.orders:
            raise RotationDenied(
                f"the command to start a rotation must be its first command, but claims to follow {order.orders} others"
            )
        await self._rotator.begin(order.rotation, RotationCause.ORDER, orders=1)

    def _describe_blocker(self, rotation: Rotation | None) -> str:
        if rotation is None or not rotation.is_unfinished:
            return ""
        if rotation.stage is RotationStage.RESEALING and not self._frame_client.live_count:
            return "no module is available to rewrap keys"
        return self._rotator.blocker


def _apply_rotation_command(rotation: Rotation, order: coordination.RotationCommand) -> Rotation:
    """Apply an operator's command to the rotation.

    Raises RotationDenied if the command is stale: another command or another rotation has come in between.
    """
    if (order.rotation, order.orders) != (rotation.number, rotation.orders):
        raise RotationDenied(
            "the domain key rotation has changed since you issued this command: "
            "check `keystead rotation status`, and run the command again"
        )
    return replace(_ROTATION_COMMAND_HANDLERS[order.action](rotation, order), orders=rotation.orders + 1)


_ROTATION_COMMAND_HANDLERS: Final[
    dict[coordination.RotationAction, Callable[[Rotation, coordination.RotationCommand], Rotation]]
] = {
    coordination.RotationAction.PAUSE: lambda rotation, _: replace(rotation, paused=True),
    coordination.RotationAction.RESUME: lambda rotation, _: replace(rotation, paused=False),
    coordination.RotationAction.THROTTLE: lambda rotation, order: replace(rotation, limit=order.limit),
    coordination.RotationAction.ABORT: lambda rotation, _: rotation.apply_event(RotationEvent.ABORT_ORDERED),
    coordination.RotationAction.WAIVE_BACKUP: lambda rotation, _: replace(rotation, waived=True),
}


def _find_new_domain_key(rotation: Rotation | None, listed: list[DomainKeyId]) -> DomainKeyId | None:
    if rotation is None or not listed or listed[-1] in rotation.old:
        return None
    return listed[-1]
