"""Coordinators and real security modules in a simulated network.

Each durable write of a coordinator is a numbered step; ``fatal`` ends its process just before or just after one.
"""

import asyncio
from collections.abc import Awaitable, Callable

from keystead.core.domain.change_request import AddDomainKey, DomainChange
from keystead.core.domain.installation import (
    AcceptedDomainToken,
    TokenInstallationStage,
    TokenRepository,
    TokenSubmission,
)
from keystead.core.domain.state import DomainState
from keystead.core.keys.repository import WriteFenceForDomainKeys
from keystead.core.protocols.coordination import (
    DomainStatus,
    InstallDomainTokenRequest,
    InstalledDomainVersion,
    sign_request_to_install_token,
)
from keystead.identifiers import DomainKeyId, ModuleId
from keystead.persistence.domain.domain_directory import DomainTokenFiles
from keystead.services.coordinator.installation.coordinator import Coordinator
from keystead.services.coordinator.installation.installer import DomainTokenInstaller
from keystead.services.coordinator.installation.ledger import DomainTokenChain
from keystead.services.coordinator.installation.rebuilding import rebuild_repository
from keystead.services.coordinator.server import OperatorConnection, RequestHandler
from keystead.services.security_module.server import ModuleHandler
from keystead.transport.clients.coordinator_client import fetch_status, install_domain_token
from tests.simulators.loop import SimLoop, simulate
from tests.simulators.memory_domain_tokens import MemoryTokenRepository
from tests.simulators.memory_keys import MemoryKeyRepository
from tests.simulators.modules import ModuleDomain
from tests.simulators.network import SimNetwork
from tests.simulators.simulated_host import MemoryDisk, SeededRandomness, SimProcess


class KillableRepositories(TokenRepository, WriteFenceForDomainKeys):
    """The repositories as one coordinator sees them: each write takes time and may kill the process."""

    def __init__(self, world: CoordinationWorld, process: SimProcess) -> None:
        self._world = world
        self._tokens = world.tokens
        self._process = process

    async def save_submitted_domain_token(self, submission: TokenSubmission) -> None:
        """Store a submission."""
        await self._run_step(
            f"record {submission.decision.name}", lambda: self._tokens.save_submitted_domain_token(submission)
        )

    async def save_promise_to_install_token(self, token: bytes, member: ModuleId, promise: bytes) -> None:
        """Store a promise."""
        await self._run_step("save promise", lambda: self._tokens.save_promise_to_install_token(token, member, promise))

    async def mark_token_installed_on_member(self, token: bytes, member: ModuleId, now: int) -> None:
        """Store an installation."""
        await self._run_step(
            "save installation", lambda: self._tokens.mark_token_installed_on_member(token, member, now)
        )

    async def set_token_installation_stage(self, token: bytes, stage: TokenInstallationStage) -> None:
        """Store a stage."""
        await self._run_step(f"set stage {stage.name}", lambda: self._tokens.set_token_installation_stage(token, stage))

    async def save_request_to_abandon_token(self, token: bytes, approved: bytes) -> None:
        """Store a request to abandon."""
        await self._run_step("save abandonment", lambda: self._tokens.save_request_to_abandon_token(token, approved))

    async def save_consent_to_abandon_token(self, token: bytes, member: ModuleId, release: bytes) -> None:
        """Store a release."""
        await self._run_step("save release", lambda: self._tokens.save_consent_to_abandon_token(token, member, release))

    async def mark_abandoned(self, token: bytes) -> None:
        """Mark a token as abandoned."""
        await self._run_step("mark abandoned", lambda: self._tokens.mark_abandoned(token))

    async def list_abandoned_domain_tokens(self) -> list[AcceptedDomainToken]:
        """Return the abandoned tokens."""
        return await self._tokens.list_abandoned_domain_tokens()

    async def allow_writes(self, domain_key: DomainKeyId, now: int) -> None:
        """Accept records under a domain key."""
        self._world.admitted[domain_key] = [
            host.module.membership.installed_domain.state.version for host in self._world.hosts
        ]
        await self._run_step("admit", lambda: self._world.keys.allow_writes(domain_key, now))

    async def block_writes(self, domain_key: DomainKeyId) -> None:
        """Refuse records under a domain key."""
        await self._run_step("fence", lambda: self._world.keys.block_writes(domain_key))

    async def list_accepted_domain_tokens(self, after_version: int = 0) -> list[AcceptedDomainToken]:
        """Return the accepted tokens."""
        return await self._tokens.list_accepted_domain_tokens(after_version)

    async def _run_step(self, name: str, change: Callable[[], Awaitable[None]]) -> None:
        world = self._world
        world.steps.append(name)
        fatal = world.fatal if len(world.steps) - 1 == (world.fatal or (-1, ""))[0] else None
        await asyncio.sleep(0.001)
        if fatal is not None and fatal[1] == "before":
            await self._die()
        await change()
        if fatal is not None:
            await self._die()

    async def _die(self) -> None:
        self._process.kill()
        await asyncio.Event().wait()


class CoordinationWorld:
    """A domain at version 0, with each module in its own simulated process and no coordinator yet."""

    def __init__(self, seed: int, modules: int = 2, recovery: frozenset[str] = frozenset()) -> None:
        loop = asyncio.get_running_loop()
        assert isinstance(loop, SimLoop)
        self.loop = loop
        self.seed = seed
        self.network = SimNetwork(loop, seed)
        self.domain = ModuleDomain(modules, seed)
        self.domain.recovery |= recovery
        self.domain.install_genesis()
        self.hosts = self.domain.hosts
        self.tokens = MemoryTokenRepository()
        """The token repository for coordinators that start from now on."""
        self.keys = MemoryKeyRepository()
        self.documents = DomainTokenFiles(MemoryDisk(SeededRandomness(seed, "documents")))
        """The documents that coordinators publish."""
        self.admitted: dict[DomainKeyId, list[int]] = {}
        """For each admitted domain key, the modules' versions at the time of admission."""
        self.events: list[tuple[str, dict[str, object]]] = []
        self.steps: list[str] = []
        self.fatal: tuple[int, str] | None = None
        """The number of the step at which the coordinator is killed, and "before" or "after"."""
        self.operator = SimProcess("operator", loop)
        self.modules: dict[str, SimProcess] = {}
        self.coordinator: Coordinator
        """The most recently started coordinator."""
        self.handler: RequestHandler
        """The request handler of that coordinator."""
        self._starts = 0

    def reset_repositories(self) -> None:
        """Give coordinators that start from now on empty repositories."""
        self.tokens = MemoryTokenRepository()
        self.documents = DomainTokenFiles(MemoryDisk(SeededRandomness(self.seed, "other documents")))

    async def start_module(self, number: int) -> SimProcess:
        """Start a module on its disk."""
        host = self.hosts[number]
        process = self.modules[host.name] = SimProcess(host.name, self.loop)
        host.start()

        async def listen() -> None:
            await self.network.make_node(process).listen(host.name, lambda: ModuleHandler(host.module))

        await process.start(listen())
        return process

    async def start_coordinator(self, name: str = "coordinator") -> SimProcess:
        """Start a coordinator on the repositories."""
        self._starts += 1
        process = SimProcess(name, self.loop)
        await process.start(self._coordinate(process, name))
        return process

    async def _coordinate(self, process: SimProcess, name: str) -> None:
        steps = KillableRepositories(self, process)
        ledger = DomainTokenChain(self.domain.genesis, self.domain.state.domain_id)
        coordinator = self.coordinator = Coordinator(
            ledger, steps, steps, self.documents, self.domain.clock, self.report
        )
        scratch = DomainTokenChain(self.domain.genesis, self.domain.state.domain_id)
        await rebuild_repository(scratch, self.documents, steps, steps, self.domain.clock, self.report)
        await coordinator.resume_token_installation()
        node = self.network.make_node(process)
        randomness = SeededRandomness(self.seed, f"{name}/{self._starts}")
        clock = self.domain.clock
        installers = [
            DomainTokenInstaller(coordinator, node, host.name, clock, randomness, self.report) for host in self.hosts
        ]
        for installer in installers:
            process.start(installer.run())
        handler = self.handler = RequestHandler(coordinator, installers)
        await node.listen(name, lambda: OperatorConnection(handler))

    @property
    def published_tokens(self) -> dict[int, bytes]:
        """The published tokens by version."""
        found = {version: self.documents.read_domain_token(version) for version in range(1, len(self.steps) + 1)}
        return {version: token for version, token in found.items() if token is not None}

    def report(self, event: str, **fields: object) -> None:
        """Record a log event."""
        self.events.append((event, fields))

    def make_install_request(
        self, change: DomainChange | None = None, by: str = "officer"
    ) -> InstallDomainTokenRequest:
        """Return a signed request to install a token for the change; by default one that adds a domain key."""
        current = self.hosts[0].module.membership.installed_domain
        self.domain.founded = current.state, current.hash
        token = self.domain.propose(change or AddDomainKey())
        return sign_request_to_install_token(token, self.domain.operators[by].id, self.domain.keys[by])

    async def install(self, request: InstallDomainTokenRequest, at: str = "coordinator") -> InstalledDomainVersion:
        """Return once the token is installed everywhere."""
        answer: InstalledDomainVersion = await self.operator.start(
            install_domain_token(self.network.make_node(self.operator), at, request)
        )
        return answer

    async def fetch_domain_status(self, at: str = "coordinator") -> DomainStatus:
        """Return the status that a coordinator reports."""
        answer: DomainStatus = await self.operator.start(fetch_status(self.network.make_node(self.operator), at))
        return answer

    async def wait_until(self, condition: Callable[[], bool]) -> None:
        """Return once the condition holds, in virtual time."""
        while not condition():  # noqa: ASYNC110 - the condition has no event to wait on
            await asyncio.sleep(0.01)

    async def is_quiet(self) -> bool:
        """Whether no request is repeated for two seconds, reconnections aside."""
        before = len(self.network.trace)
        await asyncio.sleep(2)
        return len(self.network.trace) - before < 20

    @property
    def state(self) -> DomainState:
        """The domain state that the first module has installed."""
        return self.hosts[0].module.membership.installed_domain.state

    @property
    def versions(self) -> list[int | None]:
        """The version that each module has installed; None for a blank one."""
        installed = [host.module.membership for host in self.hosts]
        return [
            None if membership.has_no_domain else membership.installed_domain.state.version for membership in installed
        ]


def run_coordination_scenario[T](
    scenario: Callable[[CoordinationWorld], Awaitable[T]],
    seed: int = 1,
    modules: int = 2,
    recovery: frozenset[str] = frozenset(),
) -> T:
    """Run a scenario in which all modules are running."""

    async def main() -> T:
        world = CoordinationWorld(seed, modules, recovery)
        for number in range(modules):
            await world.start_module(number)
        return await scenario(world)

    return simulate(main, seed)
