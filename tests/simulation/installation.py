"""A whole installation in one process and virtual time, with modules, services and clients.

The components are real and assembled as in ``keystead.bootstrap``; only the ports are simulated. Databases and disks
outlive the processes that use them.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from math import inf
from typing import Any

from keystead.bootstrap.supervisor.first_start import InitialOperator, create_domain, propose_first_domain_key
from keystead.core.domain import change_request, domain_token
from keystead.core.domain.state import Permission
from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL
from keystead.core.keys.record import KeyChange
from keystead.core.operations.table import REQUEST_QUOTAS
from keystead.core.protocols.coordination import sign_request_to_install_token
from keystead.core.request_ids import RequestIdGenerator
from keystead.core.tokens.envelope import Envelope, SealedContentType
from keystead.identifiers import AccountId, DomainId, Region
from keystead.key_requests.admission import AdmissionController
from keystead.key_requests.execution import KeyStoreRelay, RequestExecutor
from keystead.key_requests.location import KeyRecordLoader
from keystead.key_requests.records_cache import RecordsCache
from keystead.persistence.domain.domain_directory import (
    DomainDirectory,
    DomainTokenFiles,
    poll_for_new_domain_tokens,
    publish_genesis_document,
)
from keystead.primitives.openssh import OperatorKey, verify_sshsig
from keystead.services.authentication.authenticator import Authenticator
from keystead.services.authentication.credentials import CredentialStore
from keystead.services.authentication.handover import IdentityStorePeerHandler
from keystead.services.authentication.server import CachingMacKeyProvider, ClientConnection
from keystead.services.authentication.storage_requests import StorageAuthorizer
from keystead.services.coordinator.installation.coordinator import Coordinator
from keystead.services.coordinator.installation.installer import DomainTokenInstaller
from keystead.services.coordinator.installation.ledger import DomainTokenChain
from keystead.services.coordinator.server import OperatorConnection, RequestHandler
from keystead.services.frontend.application import KmsApplication
from keystead.services.frontend.health import HealthCheck
from keystead.services.security_module.event_log import EventLog
from keystead.services.security_module.module import OperatingSystemInterfaces, SecurityModule
from keystead.services.security_module.server import ModuleHandler
from keystead.services.security_module.state.root_slot import RootSecretsInFiles
from keystead.services.security_module.state.store import open_state_store
from keystead.transport.clients.authentication_client import AuthenticationClient
from keystead.transport.clients.coordinator_client import install_domain_token
from keystead.transport.clients.key_store_client import KeyStoreClient
from keystead.transport.modules.connected_modules import ControlOnlyModuleSession
from keystead.transport.modules.module_client import ModuleClient
from keystead.transport.modules.module_pool import ModulePool
from keystead.transport.modules.session_keeper import OperatorIdentity
from keystead.transport.shared_memory.cache_invalidation import CacheVersionTable
from tests.simulation.front_door import FrontDoor
from tests.simulation.rotating import RotationResources, start_rotation
from tests.simulation.slow_repository import SlowRepository
from tests.simulation.slow_tokens import SlowTokenRepository
from tests.simulators.history import Exposure, History, InstalledState, Sealing
from tests.simulators.loop import SimLoop
from tests.simulators.memory_domain_tokens import MemoryTokenRepository
from tests.simulators.memory_keys import MemoryKeyRepository
from tests.simulators.memory_rotations import MemoryRotationRepository
from tests.simulators.network import SimNetwork
from tests.simulators.simulated_host import MemoryDisk, MemoryLog, PowerCut, SeededRandomness, SimClock, SimProcess

MODULES = ("module-1", "module-2")
COORDINATOR, AUTHENTICATION, CRYPTOGRAPHY = "coordinator", "authentication", "cryptography"
OTHER_AUTHENTICATION = "authentication-2"
OTHER_FRONT_END = "cryptography-2"
"""An operator that may serve; its process runs only if a test starts it."""
SIMULATED_SERVICES = (*MODULES, COORDINATOR, AUTHENTICATION, OTHER_AUTHENTICATION, CRYPTOGRAPHY)
HOSTS = {
    "host-1": (MODULES[0], COORDINATOR, AUTHENTICATION, CRYPTOGRAPHY),
    "host-2": (MODULES[1], OTHER_AUTHENTICATION, OTHER_FRONT_END),
}
HOST_BY_SERVICE = {role: host for host, roles in HOSTS.items() for role in roles}
PERMISSIONS = {
    "alice": frozenset({Permission.GOVERN}),
    "bob": frozenset({Permission.GOVERN}),
    COORDINATOR: frozenset({Permission.CARRY}),
    AUTHENTICATION: frozenset({Permission.VOUCH}),
    OTHER_AUTHENTICATION: frozenset({Permission.VOUCH}),
    CRYPTOGRAPHY: frozenset({Permission.SERVE}),
    OTHER_FRONT_END: frozenset({Permission.SERVE}),
}
GOVERNORS = frozenset({"alice", "bob"})
ACCOUNT, OTHER_ACCOUNT = AccountId("000000000000"), AccountId("111111111111")
REGION, OTHER_REGION = Region("us-east-1"), Region("eu-west-1")


class WatchedRandomness(SeededRandomness):
    """Records the secrets that it generates, to search for them where they must not appear."""

    def __init__(self, seed: int, name: str, secrets: dict[str, bytes]) -> None:
        super().__init__(seed, name)
        self._name = name
        self._secrets = secrets

    def fill(self, buffer: bytearray | memoryview) -> None:
        """Fill the buffer, and record the bytes if there are enough to recognise them."""
        super().fill(buffer)
        if len(buffer) >= 32:
            self._secrets[f"secret {len(self._secrets)} of {self._name}"] = bytes(buffer)


class PoweredDisk:
    """A disk whose process is killed when power fails during a write."""

    def __init__(self, disk: MemoryDisk, process: SimProcess) -> None:
        self._disk = disk
        self._process = process

    def read(self, name: str) -> bytes | None:
        """Return the content, or None."""
        return self._disk.read(name)

    def write(self, name: str, content: bytes) -> None:
        """Replace the content, or die."""
        with self._kill_on_power_cut():
            self._disk.write(name, content)

    def list_names(self) -> list[str]:
        """Return the names of all files."""
        return self._disk.list_names()

    def remove(self, name: str) -> None:
        """Remove the file, or die."""
        with self._kill_on_power_cut():
            self._disk.remove(name)

    @contextmanager
    def _kill_on_power_cut(self) -> Iterator[None]:
        try:
            yield
        except PowerCut:
            self._process.kill()
            raise


class _WatchedLog:
    """Copies a module's audit trail to the history, as readable by anyone."""

    def __init__(self, log: MemoryLog, history: History, loop: SimLoop) -> None:
        self._log = log
        self._history = history
        self._loop = loop

    def __getattr__(self, name: str) -> object:
        return getattr(self._log, name)

    def append(self, content: bytes) -> None:
        """Append, and record what was written."""
        self._log.append(content)
        self._history.exposures.append(Exposure("audit trail", content))
        self._history.record_audit_block(content, self._loop.time())


class _RecordingLogSink:
    """Records a module's log in the history, as readable by anyone."""

    def __init__(self, history: History, name: str) -> None:
        self._history = history
        self._name = name

    def write(self, line: bytes) -> None:
        """Take a line."""
        self._history.exposures.append(Exposure(f"log of {self._name}", line))


@dataclass(slots=True)
class SimulatedProcessSpec:
    """A service and its current process."""

    start: Callable[[SimProcess, SimClock, SeededRandomness], Awaitable[None]]
    process: SimProcess
    starts: int = 0


class Installation:
    """All processes of one installation."""

    def __init__(self, seed: int) -> None:
        loop = asyncio.get_running_loop()
        assert isinstance(loop, SimLoop)
        loop.set_exception_handler(_report_error)
        self.loop = loop
        self.seed = seed
        self.history = History()
        self.network = SimNetwork(loop, seed, self._record_and_describe_message)
        self.network.hosts = HOST_BY_SERVICE
        self.front_door = FrontDoor(self.network)
        self._doors = {CRYPTOGRAPHY: self.front_door, OTHER_FRONT_END: FrontDoor(self.network)}
        self.founders = tuple(
            InitialOperator(name, OperatorKey.generate(SeededRandomness(seed, name), name), permissions)
            for name, permissions in PERMISSIONS.items()
        )
        self.disks = {
            name: MemoryDisk(SeededRandomness(seed, f"disk of {name}")) for name in (*SIMULATED_SERVICES, "domain")
        }
        self.logs = {name: MemoryLog() for name in MODULES}
        self.rotations = MemoryRotationRepository()
        self.keys = MemoryKeyRepository(self.rotations)
        self._world = RotationResources(
            keys=self.keys,
            rotations=self.rotations,
            latency=self.network.draw_latency,
            seen=self._record_write,
            modules=MODULES,
        )
        self.tokens = MemoryTokenRepository()
        self.clocks = {name: SimClock(loop) for name in (*SIMULATED_SERVICES, OTHER_FRONT_END, "tools", "clients")}
        self.modules: dict[str, SecurityModule] = {}
        self.pin: DomainId | None = None
        self.proposed: list[bytes] = []
        """Every token that operators had made."""
        self.written: list[KeyChange] = []
        """Everything that was ever written to the key repository."""
        self.images: list[dict[str, bytes]] = []
        """Earlier snapshots of the modules' disks."""
        self._seen_at: dict[str, bytes] = {}
        self._published: DomainDirectory | None = None
        self.tools = SimProcess("tools", loop)
        self.roles: dict[str, SimulatedProcessSpec] = {}
        self.credentials: dict[AccountId, tuple[str, str]] = {}

    async def set_up(self) -> None:
        """Set everything up as ``keystead up`` does in an empty directory."""
        for name in MODULES:
            await self.add_service(name, self._start_module)
        clients = {name: self.make_module_client(name) for name in MODULES}
        running = [self.tools.start(client.run()) for client in clients.values()]
        randomness = SeededRandomness(self.seed, "tools")
        clock = self.clocks["tools"]
        encoded = await create_domain(clients, self.founders, self._pin_domain, clock, randomness)
        publish_genesis_document(self.disks["domain"], encoded)
        self.record_installed_states()
        await self.add_service(COORDINATOR, self._start_coordinator)
        token = await propose_first_domain_key(clients[MODULES[0]], encoded, self.founders, clock, randomness)
        await self.install(token)
        for task in running:
            task.cancel()
        store = CredentialStore(self.disks[AUTHENTICATION], SeededRandomness(self.seed, "credentials"))
        self.credentials = {account: store.create_root_user(account) for account in (ACCOUNT, OTHER_ACCOUNT)}
        await self.add_service(AUTHENTICATION, self._start_authentication_service)
        await self.add_service(OTHER_AUTHENTICATION, self._start_authentication_service)
        await self.add_service(CRYPTOGRAPHY, self._start_front_end)

    async def start_second_front_end(self) -> FrontDoor:
        """Start another front end, and return its address for clients."""
        await self.add_service(OTHER_FRONT_END, self._start_front_end)
        return self._doors[OTHER_FRONT_END]

    async def add_service(
        self, name: str, start: Callable[[SimProcess, SimClock, SeededRandomness], Awaitable[None]]
    ) -> None:
        """Add a service and start its process."""
        self.roles[name] = SimulatedProcessSpec(start, SimProcess(name, self.loop))
        await self.start(name)

    async def start(self, name: str) -> None:
        """Start a service in a new process, as the supervisor does."""
        role = self.roles[name]
        role.starts += 1
        role.process = SimProcess(name, self.loop)
        randomness = WatchedRandomness(self.seed, f"{name}/{role.starts}", self.history.secrets)
        if name not in MODULES:
            randomness = SeededRandomness(self.seed, f"{name}/{role.starts}")  # type: ignore[assignment]
        starting = role.process.start(_await(role.start(role.process, self.clocks[name], randomness)))
        while role.process.alive and not starting.done():
            await asyncio.wait([starting], timeout=0.02)
        if role.process.alive:
            starting.result()

    def kill_host(self, host: str) -> None:
        """Kill every process of a host."""
        for name, role in self.roles.items():
            if HOST_BY_SERVICE[name] == host:
                role.process.kill()

    def end(self) -> None:
        """Kill every process."""
        for process in (self.tools, *(role.process for role in self.roles.values())):
            process.kill()

    def make_module_client(self, module: str) -> ModuleClient:
        """Return a client of a module for the operators' tools."""
        return ModuleClient(
            self.network.make_node(self.tools), module, SeededRandomness(self.seed, f"client of {module}")
        )

    def record_disks(self) -> None:
        """Record all files on disks, except the root slots, which belong to the modules."""
        self.history.record_exposures(
            Exposure(f"disk of {disk}: {name}", content)
            for disk, files in self.disks.items()
            for name, content in files.snapshot().items()
            if not name.startswith("root-slot")
        )

    def record_installed_states(self) -> None:
        """Record newly installed domain states of all modules."""
        tokens = {submission.position.hash: submission for submission in self.tokens.submissions.values()}
        for name, module in self.modules.items():
            image = self.disks[name].snapshot()
            if image not in self.images:
                self.images.append(image)
            if module.membership.has_no_domain or self._seen_at.get(name) == module.membership.installed_domain.hash:
                continue
            current = module.membership.installed_domain
            self._seen_at[name] = current.hash
            submission = tokens.get(current.hash)
            self.history.installed.append(
                InstalledState(
                    module=name,
                    at=self.loop.time(),
                    version=current.state.version,
                    token=current.hash,
                    predecessor=b"" if submission is None else submission.predecessor,
                    signers=GOVERNORS if submission is None else self._find_signers(submission.token),
                    governors=GOVERNORS,
                    needed=len(GOVERNORS),
                )
            )

    def _find_signers(self, token: bytes) -> frozenset[str]:
        """Return the operators who signed the request for a token; raises SignatureError."""
        body = domain_token.BODY_CODEC.decode(domain_token.CODEC.decode(token).body)
        found = set()
        for founder in self.founders:
            for signature in body.approved.signatures:
                if signature.operator == founder.to_operator().id:
                    verify_sshsig(
                        founder.key.public_key,
                        change_request.SSHSIG_NAMESPACE,
                        body.approved.request,
                        signature.signature,
                    )
                    found.add(founder.name)
        return frozenset(found)

    def _record_write(self, change: KeyChange) -> None:
        """Record a write to the key repository."""
        self.written.append(change)
        sealed = [change.head, *(token.token for token in change.tokens)]
        self.history.record_exposures(Exposure("key repository", content) for content in sealed)
        for content, kind in zip(
            sealed, [SealedContentType.KEY_HEAD, *[SealedContentType.KEY_TOKEN] * len(change.tokens)], strict=True
        ):
            envelope = Envelope.decode(content, kind)
            self.history.sealings.append(Sealing(envelope.domain_key, envelope.nonce, content))

    def _pin_domain(self, domain: DomainId) -> None:
        self.pin = domain

    def _record_and_describe_message(self, message: bytes) -> str:
        self.history.exposures.append(Exposure("network", message))
        return f"kind-{message[0]}" if message else "empty"

    def get_founder(self, name: str) -> InitialOperator:
        """Return a founder by name."""
        return next(founder for founder in self.founders if founder.name == name)

    def make_module_pool(
        self, name: str, process: SimProcess, view: DomainDirectory, clock: SimClock, randomness: SeededRandomness
    ) -> ModulePool:
        """Return an operator's module pool."""
        near, remote = _split_local_and_remote(name, MODULES)
        return ModulePool(
            self.network.make_node(process), near, self._make_operator_identity(name), view, clock, randomness, remote
        )

    def _make_operator_identity(self, name: str) -> OperatorIdentity:
        founder = self.get_founder(name)
        return OperatorIdentity(operator=founder.to_operator().id, key=founder.key)

    async def _start_module(self, process: SimProcess, clock: SimClock, randomness: SeededRandomness) -> None:
        disk = PoweredDisk(self.disks[process.name], process)
        state_store = open_state_store(RootSecretsInFiles(disk, randomness), disk, randomness)
        event_log = EventLog(_RecordingLogSink(self.history, process.name), clock)
        log = _WatchedLog(self.logs[process.name], self.history, self.loop)
        host = OperatingSystemInterfaces(clock, randomness, log, process.kill)
        module = SecurityModule(state_store, lambda: self.pin, host, event_log)
        module.vault.permitted_level.raise_to(MAX_SUPPORTED_FORMAT_LEVEL)  # as a coordinator does
        module.resume()
        self.modules[process.name] = module
        await self.network.make_node(process).listen(process.name, lambda: ModuleHandler(module))

    def read_published_version(self) -> int:
        """Return the newest published version."""
        return self.read_published_domain().state.version

    async def _start_coordinator(self, process: SimProcess, clock: SimClock, randomness: SeededRandomness) -> None:
        view = self.open_domain_directory()
        ledger = DomainTokenChain(view.genesis, view.domain)
        documents = DomainTokenFiles(PoweredDisk(self.disks["domain"], process))
        tokens = SlowTokenRepository(self.tokens, self.network.draw_latency)
        coordinator = Coordinator(ledger, tokens, self.keys, documents, clock, self._trace_coordinator_event)
        network = self.network.make_node(process)
        installers = [
            DomainTokenInstaller(coordinator, network, name, clock, randomness, self._trace_coordinator_event)
            for name in MODULES
        ]
        await coordinator.resume_token_installation()
        for installer in installers:
            process.start(installer.run())
        rotating = start_rotation(
            process,
            coordinator,
            self._world,
            network,
            self._make_operator_identity(COORDINATOR),
            clock,
            randomness,
            self._trace_coordinator_event,
        )
        handler = RequestHandler(coordinator, installers, rotating)
        await network.listen(COORDINATOR, lambda: OperatorConnection(handler))

    def _trace_coordinator_event(self, event: str, **_fields: object) -> None:
        self.network.add_to_trace(COORDINATOR, "log", event, 0)

    async def install(self, token: bytes) -> None:
        """Submit a token to the coordinator as alice, and return once it is installed."""
        alice = self.founders[0]
        submission = sign_request_to_install_token(token, alice.to_operator().id, alice.key)
        await install_domain_token(self.network.make_node(self.tools), COORDINATOR, submission)

    async def _start_authentication_service(
        self, process: SimProcess, clock: SimClock, randomness: SeededRandomness
    ) -> None:
        view = self.open_domain_directory()
        network = self.network.make_node(process)
        modules = [module for group in _split_local_and_remote(process.name, MODULES) for module in group]
        session = ControlOnlyModuleSession(
            network, modules, self._make_operator_identity(process.name), view, clock, randomness
        )
        credentials = CredentialStore(self.disks[AUTHENTICATION], randomness)
        authenticator = Authenticator(credentials, frozenset({REGION, OTHER_REGION}), randomness)
        storage = StorageAuthorizer(
            credentials,
            authenticator.signature_verifier,
            lambda: credentials.keys_and_settings.bucket_keys,
            [REGION, OTHER_REGION],
            randomness,
        )
        vouching = CachingMacKeyProvider({REGION: session, OTHER_REGION: session})
        founder = self.get_founder(process.name)
        handover = IdentityStorePeerHandler(credentials, lambda: view.state, founder.to_operator().id, founder.key)
        process.start(session.run())
        process.start(poll_for_new_domain_tokens(view, lambda _: None))
        await network.listen(
            process.name,
            lambda: ClientConnection(authenticator, storage, vouching, lambda: view.state, handover, clock, randomness),
        )

    async def _start_front_end(self, process: SimProcess, clock: SimClock, randomness: SeededRandomness) -> None:
        view = self.open_domain_directory()
        pool = self.make_module_pool(process.name, process, view, clock, randomness)
        founder = self.get_founder(process.name)
        network = self.network.make_node(process)
        near, remote = _split_local_and_remote(process.name, (AUTHENTICATION, OTHER_AUTHENTICATION))
        authentication = AuthenticationClient(network, near[0], founder.to_operator().id, founder.key, remote)
        repository = SlowRepository(self.keys, self.network.draw_latency, self._record_write)
        cache = RecordsCache(repository, clock, CacheVersionTable(randomness))
        modules = KeyStoreRelay(pool, KeyStoreClient(network, ""))
        admission = AdmissionController(clock, dict.fromkeys(REQUEST_QUOTAS, inf))
        execution = RequestExecutor(
            KeyRecordLoader(repository, cache), cache, modules, repository, admission, randomness
        )
        health = HealthCheck([pool.has_responsive_module], authentication.can_authenticate, [repository], clock)
        executions = dict.fromkeys((REGION, OTHER_REGION), execution)
        application = KmsApplication(
            authentication, admission, executions, health, RequestIdGenerator(randomness), self._trace_front_end_failure
        )
        process.start(pool.run())
        process.start(poll_for_new_domain_tokens(view, lambda _: None))
        process.start(authentication.run())
        self._doors[process.name].attach_front_end(process, application)

    def _trace_front_end_failure(self, _request_id: str, kind: str) -> None:
        self.network.add_to_trace(CRYPTOGRAPHY, "log", kind, 0)

    def open_domain_directory(self) -> DomainDirectory:
        """Return a new view of the domain from the published files."""
        assert self.pin is not None
        return DomainDirectory(self.disks["domain"], self.pin)

    def read_published_domain(self) -> DomainDirectory:
        """Return the view of the domain that operators' tools share, which verifies each token once."""
        self._published = self._published or self.open_domain_directory()
        self._published.refresh()
        return self._published


def _split_local_and_remote(role: str, others: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return the services on the same host, and those on other hosts."""
    near = [other for other in others if HOST_BY_SERVICE[other] == HOST_BY_SERVICE[role]]
    return near, [other for other in others if other not in near]


def _report_error(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Report an error, unless its host lost power."""
    if not isinstance(context.get("exception"), PowerCut):
        loop.default_exception_handler(context)


async def _await(started: Awaitable[None]) -> None:
    await started
