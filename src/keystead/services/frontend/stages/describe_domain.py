"""Completes DescribeDomain: once a module has authorized the request, gathers the front end's view of its domain."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from keystead.core import domain_description, domain_findings
from keystead.core.backup.health import BackupFault
from keystead.core.clocks import HostClockReport
from keystead.core.domain.change_preview import list_state_warnings
from keystead.core.domain_key_rotation.rotation import Rotation, RotationStage
from keystead.core.ports import Clock
from keystead.core.protocols.aws_json import extension
from keystead.core.protocols.aws_json.rendering import encode_response_body
from keystead.identifiers import ModuleId
from keystead.key_requests.admission import AdmittedRequest
from keystead.key_requests.execution import ExecutedRequest
from keystead.services.frontend.stages.lookup_events import DomainStateSource
from keystead.transport.replies import ensure_task

_SECONDS_TO_MEASURE_ROTATION_SPEED: Final = 1.0
"""How long to measure the progress rate of a domain key rotation."""


class DescribeDomainStage:
    """Describes the domain of one region. Owned by the event loop."""

    def __init__(
        self,
        domain: DomainStateSource,
        progress: domain_description.DomainStatusReader,
        modules: Callable[[], Awaitable[Collection[ModuleId]]],
        hosts: Callable[[], Mapping[str, HostClockReport | None]],
        clock: Clock,
        software_version: str,
        *,
        read_backup_faults: Callable[[int], Sequence[BackupFault] | None],
    ) -> None:
        """``modules`` returns the IDs of responsive modules, and ``hosts`` the other hosts' latest reports."""
        self._domain = domain
        self._progress = progress
        self._modules = modules
        self._hosts = hosts
        self._clock = clock
        self._read_backup_faults = read_backup_faults
        self._software_version = software_version

    async def complete(self, admitted: AdmittedRequest, executed: ExecutedRequest) -> ExecutedRequest:
        """Build the DescribeDomain response, if a security module has authorized the request.

        Raises RepositoryError.
        """
        del admitted
        if executed.outcome.code:
            return executed
        await ensure_task()
        return ExecutedRequest(replace(executed.outcome, body=encode_response_body(await self._describe_domain())))

    async def _describe_domain(self) -> extension.DescribeDomainResponse:
        # These come first, because they can take a second.
        rotation, reachable = (
            await self._describe_rotation(),
            await self._modules(),
        )
        state, progress = self._domain.state, self._progress
        domain = extension.DescribeDomainResponse(
            domain_id=state.domain.hex(),
            domain_version=state.version,
            software_version=self._software_version,
            hosts=domain_description.describe_hosts(state, self._hosts()),
            members=domain_description.describe_members(state, reachable, await progress.read_installed_versions()),
            domain_keys=domain_description.describe_domain_keys(state),
            versions=[
                domain_description.describe_domain_version(version, state)
                for version in await progress.list_versions(domain_description.MAX_LISTED_VERSIONS)
            ],
            rotation=rotation,
            last_backup=await self._describe_last_backup(),
            warnings=list(list_state_warnings(state)),
            findings=[],
            not_checked=[],
        )
        now = self._clock.now()
        faults = self._read_backup_faults(now)
        return replace(
            domain,
            findings=domain_findings.list_findings(domain, state, faults, now),
            not_checked=domain_findings.list_unchecked(domain, faults),
        )

    async def _describe_last_backup(self) -> extension.BackupOfDomain | None:
        backup = await self._progress.read_last_backup()
        if backup is None:
            return None
        content, test = await self._progress.read_last_backup_content(), await self._progress.read_last_backup_test()
        return domain_description.describe_backup(*backup, content, self._domain.state, test)

    async def _describe_rotation(self) -> extension.RotationOfDomain | None:
        rotation, rate = await self._progress.read_last_rotation(), None
        if rotation is None:
            return None
        if rotation.stage is RotationStage.RESEALING and not rotation.paused:
            rotation, rate = await self._measure_key_rotation_speed(rotation)
        backlog = (
            await self._progress.read_rotation_backlog(rotation)
            if rotation.is_unfinished or rotation.is_stopped
            else domain_description.RotationBacklog()
        )
        return domain_description.describe_rotation(rotation, self._domain.state, backlog, rate, self._clock.now())

    async def _measure_key_rotation_speed(self, before: Rotation) -> tuple[Rotation, int | None]:
        """Measure for one second how fast a domain key rotation is progressing.

        Returns the rotation's latest state, and its speed in keys per second. The speed is None if the rotation has
        moved on to another stage.
        """
        started = self._clock.monotonic()
        await asyncio.sleep(_SECONDS_TO_MEASURE_ROTATION_SPEED)
        after = await self._progress.read_last_rotation() or before
        if (after.number, after.stage) != (before.number, before.stage):
            return after, None
        return after, domain_description.estimate_rewrap_rate(
            before, after, self._clock.monotonic() - started, self._clock.now()
        )
