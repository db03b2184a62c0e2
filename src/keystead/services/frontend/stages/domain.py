"""Completes DescribeDomain: once a module has authorized the request, gathers the front end's view of its domain."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import Final

from msgspec.structs import replace

from keystead.core.clocks import HostAnswer
from keystead.core.domain.change_preview import state_warnings
from keystead.core.domain_key_rotation.rotation import Rotation, RotationStage
from keystead.core.operations import domain_description as described
from keystead.core.ports import Clock
from keystead.core.protocols.aws_json import extension
from keystead.core.protocols.aws_json.rendering import encode
from keystead.identifiers import ModuleId
from keystead.key_requests.admission import Admitted
from keystead.key_requests.execution import Executed
from keystead.services.frontend.stages.events import Domain
from keystead.transport.replies import in_task

_MEASURED: Final = 1.0
"""How long to measure the progress rate of a domain key rotation."""


class DomainDescription:
    """Describes the domain of one region. Owned by the event loop."""

    def __init__(
        self,
        domain: Domain,
        progress: described.DomainProgress,
        modules: Callable[[], Awaitable[Collection[ModuleId]]],
        hosts: Callable[[], Mapping[str, HostAnswer | None]],
        clock: Clock,
        software_version: str,
    ) -> None:
        """``modules`` returns the IDs of responsive modules, and ``hosts`` the other hosts' latest reports."""
        self._domain = domain
        self._progress = progress
        self._modules = modules
        self._hosts = hosts
        self._clock = clock
        self._software_version = software_version

    async def complete(self, admitted: Admitted, executed: Executed) -> Executed:
        """Return the outcome with the description, if a module authorized the request; raises RepositoryError."""
        del admitted
        if executed.outcome.code:
            return executed
        await in_task()
        return Executed(replace(executed.outcome, body=encode(await self._description())))

    async def _description(self) -> extension.DescribeDomainResponse:
        rotation, reachable = await self._rotation(), await self._modules()  # first, because these can take a second
        state, progress = self._domain.state, self._progress
        backup = await progress.last_backup()
        return extension.DescribeDomainResponse(
            domain_id=state.domain.hex(),
            domain_version=state.version,
            software_version=self._software_version,
            hosts=described.hosts_of(state, self._hosts()),
            members=described.members_of(state, reachable, await progress.installed()),
            domain_keys=described.domain_keys_of(state),
            versions=[described.version_of(one, state) for one in await progress.versions(described.MOST_VERSIONS)],
            rotation=rotation,
            last_backup=None if backup is None else described.backup_of(*backup, state),
            warnings=list(state_warnings(state)),
        )

    async def _rotation(self) -> extension.RotationOfDomain | None:
        rotation, rate = await self._progress.rotation(), None
        if rotation is None:
            return None
        if rotation.stage is RotationStage.RESEALING and not rotation.paused:
            rotation, rate = await self._measured(rotation)
        backlog = await self._progress.backlog(rotation) if rotation.open else described.RotationBacklog()
        return described.rotation_of(rotation, self._domain.state, backlog, rate, self._clock.now())

    async def _measured(self, before: Rotation) -> tuple[Rotation, int | None]:
        """Return the rotation's state a moment later, and its rate unless it has moved on to another stage."""
        began = self._clock.monotonic()
        await asyncio.sleep(_MEASURED)
        after = await self._progress.rotation() or before
        if (after.number, after.stage) != (before.number, before.stage):
            return after, None
        return after, described.rate_of(before, after, self._clock.monotonic() - began, self._clock.now())
