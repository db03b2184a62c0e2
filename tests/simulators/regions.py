"""Several regions in memory behind one real front end, each with a domain of real modules and a repository.

Nothing runs in the background: ``call`` handles one request, and ``settle`` replicates until related keys agree. A test
may alter messages (``tamper``), disconnect a region (``down``) or make writers fail (``writes``).
"""

import asyncio
import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from math import inf
from typing import Any

from msgspec.structs import replace

from keystead.core.keys.metadata import KeyMetadata
from keystead.core.keys.record import Change, KeyRecord, OpenedKey
from keystead.core.operations.table import QUOTAS, find_operation
from keystead.core.protocols.authentication import AuthenticatedRequest, AuthenticationRequest
from keystead.core.protocols.aws_json.model import KMS
from keystead.core.protocols.module_session import messages
from keystead.core.protocols.module_session.work import Item, Outcome
from keystead.core.replication.applying import has_pending_replication
from keystead.core.request_ids import RequestIds
from keystead.errors import PeerUnavailable, RepositoryUnavailable
from keystead.identifiers import KeyId, Region, root_arn
from keystead.key_requests.admission import Admission
from keystead.key_requests.execution import Execution, KeyStoreRequests
from keystead.key_requests.location import RecordLocator
from keystead.key_requests.records_cache import RecordsCache
from keystead.services.frontend.application import Application
from keystead.services.frontend.health import HealthCheck
from keystead.services.frontend.replicator import RegionAccess, Replicator
from keystead.transport.shared_stamps import SharedStamps
from tests.simulators.front_end import NoKeyStores, request_of, response_to, together
from tests.simulators.memory_keys import MemoryKeyRepository
from tests.simulators.modules import ACCOUNT, FrontEnd, ModuleDomain
from tests.simulators.signers import Signer
from tests.simulators.simulated_host import SeededRandomness

NEAR, FAR, THIRD = Region("eu-central-1"), Region("us-west-2"), Region("ap-south-1")


@dataclass
class WriteBudget:
    """The number of writes that all repositories together still accept."""

    left: float = inf


class StoppingRepository(MemoryKeyRepository):
    """A repository whose writer may be killed between any two writes."""

    def __init__(self, writes: WriteBudget) -> None:
        super().__init__()
        self.writes = writes

    async def apply(self, change: Change, **_: bool) -> None:
        """Write, unless the writer was killed."""
        if self.writes.left <= 0:
            raise RepositoryUnavailable("the process that writes has stopped")
        self.writes.left -= 1
        await super().apply(change)

    def set_back(self, key_id: KeyId, record: KeyRecord) -> None:
        """Replace a key's record by an older one."""
        owner, _ = self._state.keys[key_id]
        self._state.keys[key_id] = owner, record


class RegionInMemory:
    """The modules and the key repository of one region."""

    def __init__(self, region: Region, seed: int, writes: WriteBudget) -> None:
        self.domain = ModuleDomain(2, seed, region=region).with_key()
        self.front_end = FrontEnd(self.domain)
        self.repository = StoppingRepository(writes)
        self.down = False
        self.control_is_down = False
        """Whether this region's modules serve customers but exchange no replication messages."""
        self.tamper: Callable[[Item], Item] = lambda item: item
        self.written: list[bytes] = []
        """The replication messages of this region's modules, as on the network."""

    async def submit(self, item: Item, _voucher: bytes, _digest: bytes = b"") -> Outcome:
        """Execute an item."""
        return self._execute(item)

    def set_back(self, key_id: KeyId, record: KeyRecord) -> None:
        """Replace a key's record by an older one, and restart all modules, which would remember the newer one."""
        self.repository.set_back(key_id, record)
        for host in self.domain.hosts:
            host.start()
        self.front_end = FrontEnd(self.domain)

    def announce(self, heads: Sequence[bytes]) -> None:
        """Notify the modules of the metadata records that were written."""
        self.front_end.show(*heads)

    def _execute(self, item: Item) -> Outcome:
        self._reach()
        (outcome,) = self.front_end.submit(self.tamper(item))
        if outcome.replication_message:
            self.written.append(outcome.replication_message)
        return outcome

    async def control(self, request: messages.Request) -> messages.Answer:
        """Call the second module, which has seen none of the customers' requests."""
        self._reach()
        if self.control_is_down:
            raise PeerUnavailable("the region is disconnected")
        answer = self.domain.hosts[1].call(request)
        if isinstance(answer, messages.Refused):
            raise answer.error()
        if isinstance(answer, messages.ReplicationWritten):
            self.written += answer.replication_messages.values()
        if isinstance(answer, messages.ReplicationApplied) and answer.reply:
            self.written.append(answer.reply)
        return answer

    def has(self, key_id: str) -> bool:
        """Whether a key with this id exists."""
        return asyncio.run(self.repository.record(KeyId(key_id))) is not None

    def key_metadata(self, key_id: str) -> KeyMetadata:
        """Return a key's stored metadata."""
        return self.opened(key_id).metadata

    def opened(self, key_id: str) -> OpenedKey:
        """Return a key as a module opens it."""
        return asyncio.run(self.opened_now(key_id))

    async def opened_now(self, key_id: str) -> OpenedKey:
        """Return a key as a module opens it, from within an event loop."""
        record = await self.repository.record(KeyId(key_id))
        assert record is not None
        return self.domain.hosts[0].module.vault.open_record(record)

    def _reach(self) -> None:
        if self.down:
            raise PeerUnavailable("the region is down")


@dataclass
class Answer:
    """A response as the client receives it."""

    status: int
    content: dict[str, Any]

    @property
    def error(self) -> str:
        """The name of the error, or an empty string."""
        return str(self.content.get("__type", "")).rpartition("#")[2]


@dataclass
class Regions:
    """All regions behind one endpoint."""

    names: tuple[Region, ...] = (NEAR, FAR)
    complaints: list[str] = field(default_factory=list)
    seed: int = 0
    principal: str = root_arn(ACCOUNT)
    """The caller."""
    account_policies: tuple[str, ...] = ()
    """The caller's identity-based policies."""
    missing: tuple[str, ...] = ()
    """Principals that do not exist; every other principal in a policy or grant does."""
    unique_ids: dict[str, str] = field(default_factory=dict)
    """Unique IDs by ARN, for the principals that have one."""

    signer: Signer | None = None
    """The caller's asymmetric access key, if any, whose signatures modules can verify."""

    is_carrying: bool = False
    """Whether the test runs the replicator, so that a request that creates a replica waits for it."""

    def __post_init__(self) -> None:
        self.writes = WriteBudget()
        self.of = {name: RegionInMemory(name, seed, self.writes) for seed, name in enumerate(self.names, self.seed)}
        for one in self.of.values():
            one.domain.others = {name: other.domain for name, other in self.of.items() if other is not one}
        clock, randomness = self.of[self.names[0]].domain.clock, SeededRandomness(0, "regions")
        for one in self.of.values():
            one.domain.clock = clock
            for host in one.domain.hosts:
                host.module.clock = clock
        self.clock = clock
        caches = {name: RecordsCache(one.repository, clock, SharedStamps(randomness)) for name, one in self.of.items()}
        self.access = {
            name: RegionAccess(one.repository, one.repository, one, caches[name].invalidate)
            for name, one in self.of.items()
        }
        self.replicator = Replicator(self.access, self.complaints.append)
        admission = Admission(clock, dict.fromkeys(QUOTAS, inf))
        executions = {
            name: Execution(
                RecordLocator(one.repository, caches[name]),
                caches[name],
                KeyStoreRequests(one, NoKeyStores()),
                one.repository,
                admission,
                randomness,
                self._written,
            )
            for name, one in self.of.items()
        }
        health = HealthCheck([], self.vouches, [one.repository for one in self.of.values()], clock)
        self.application = Application(
            self, admission, executions, health, RequestIds(randomness), lambda _, kind: self.complaints.append(kind)
        )
        for one in self.of.values():
            asyncio.run(one.repository.admit(one.domain.state.newest, 1))

    async def _written(self, change: Change) -> None:
        if self.is_carrying:
            await self.replicator.schedule_and_wait(change)
        else:
            self.replicator.schedule(change)

    async def authenticate(self, request: AuthenticationRequest) -> AuthenticatedRequest:
        """Return a proof for the region that the request was signed for."""
        return self._vouched(request)

    async def vouches(self) -> bool:
        """Return True: authentication is always available."""
        return True

    def _vouched(self, request: AuthenticationRequest) -> AuthenticatedRequest:
        headers = together(request)
        signed = headers[b"x-region"].decode()
        region = request.elsewhere or signed
        front_end = self.of[Region(region)].front_end
        stated = front_end.claims(headers[b"x-amz-target"].decode().removeprefix(KMS), b"")
        claims = replace(
            stated,
            region=signed,
            elsewhere=request.elsewhere,
            principal=self.principal,
            account_policies=(*stated.account_policies, *self.account_policies),
            body=request.body_digest,
            existing={name: self.unique_ids.get(name, name) for name in request.named if name not in self.missing},
        )
        signature = b""
        if self.signer is not None:
            signature = self.signer.sign(claims.action, claims.body, claims.issued, signed)
        return AuthenticatedRequest(front_end.prover.prove(claims, signature), b"voucher", ACCOUNT, Region(region))

    def call(self, region: Region, operation: str, /, **members: Any) -> Answer:
        """Handle a request that was signed for a region."""
        return asyncio.run(self.called(region, operation, **members))

    def done(self, region: Region, operation: str, /, **members: Any) -> dict[str, Any]:
        """Return the response to a request that must succeed."""
        answer = self.call(region, operation, **members)
        assert answer.status == 200, (answer, self.complaints)
        return answer.content

    def wait(self, milliseconds: int) -> None:
        """Advance the clock and renew the sessions."""
        self.clock.time += milliseconds
        for one in self.of.values():
            one.front_end = FrontEnd(one.domain)

    def done_as(self, principal: str, region: Region, operation: str, /, **members: Any) -> dict[str, Any]:
        """Return the response to another principal's request, which must succeed."""
        before, self.principal = self.principal, principal
        try:
            return self.done(region, operation, **members)
        finally:
            self.principal = before

    def settle(self) -> bool:
        """Replicate until nothing is due; return whether every message was delivered."""
        return asyncio.run(self.replicator.replicate_due())

    def restart_replication(self) -> None:
        """Restart the replicator, which first looks for interrupted work."""
        self.replicator = Replicator(self.access, self.complaints.append)
        asyncio.run(self._looked())

    async def _looked(self) -> None:
        """Find interrupted work, and assert that no key with pending messages is marked as settled."""
        for one in self.of.values():
            found = {key for key, _ in await one.repository.page_of_pending_replication(KeyId(""), 100)}
            every = [key for key, _ in await one.repository.page_of_heads(KeyId(""), 100)]
            assert found >= {key for key in every if has_pending_replication((await one.opened_now(key)).metadata)}
        await self.replicator.find_unsettled()

    def replicated(self, *replicas: Region, **members: Any) -> str:
        """Return the id of a new key in the first region with replicas in these."""
        key: str = self.done(self.names[0], "CreateKey", MultiRegion=True, **members)["KeyMetadata"]["KeyId"]
        for one in replicas:
            self.done(self.names[0], "ReplicateKey", KeyId=key, ReplicaRegion=one)
            assert self.settle()
        return key

    def end(self, region: Region, key: str) -> None:
        """Delete a key whose waiting period has passed, as a coordinator does."""
        self.done(region, "ScheduleKeyDeletion", KeyId=key, PendingWindowInDays=7)
        self.wait(8 * 86_400_000)
        one = self.of[region]
        record = asyncio.run(one.repository.record(KeyId(key)))
        assert record is not None
        due = one.domain.hosts[0].call(messages.AttestDue((record.head,)))
        assert isinstance(due, messages.DueAttested)
        ended = one.domain.hosts[1].call(messages.EndDue(record.head, record.attachments, due.statements[0]))
        assert isinstance(ended, messages.DueEnded), ended
        asyncio.run(one.repository.apply(ended.change))
        self.restart_replication()

    def metadata(self, region: Region, key: str) -> dict[str, Any]:
        """Return a key's metadata."""
        content: dict[str, Any] = self.done(region, "DescribeKey", KeyId=key)["KeyMetadata"]
        return content

    async def called(self, region: Region, operation: str, /, **members: Any) -> Answer:
        """Handle a request from within an event loop."""
        body = json.dumps(members).encode()
        headers = {
            "x-amz-target": find_operation(operation).target,
            "content-type": "application/x-amz-json-1.1",
            "x-region": region,
        }
        answer = await response_to(self.application, request_of(headers, body, secure=True))
        return Answer(answer.status, json.loads(answer.body) if answer.body else {})
