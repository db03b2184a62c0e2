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
from keystead.core.keys.record import KeyRecord, KeyTransaction, VerifiedKeyRecord
from keystead.core.operations.table import REQUEST_QUOTAS, find_operation
from keystead.core.protocols.authentication import AuthenticatedRequest, AuthenticationRequest
from keystead.core.protocols.aws_json.model import KMS_TARGET_PREFIX
from keystead.core.protocols.module_session import messages
from keystead.core.protocols.module_session.work import WorkItem, WorkItemResult
from keystead.core.replication.applying import has_pending_replication
from keystead.core.request_ids import RequestIdGenerator
from keystead.errors import PeerUnavailable, RepositoryUnavailable
from keystead.identifiers import KeyId, Region, root_arn
from keystead.key_requests.admission import AdmissionController
from keystead.key_requests.execution import KeyStoreRelay, RequestExecutor
from keystead.key_requests.location import KeyRecordLoader
from keystead.key_requests.records_cache import RecordsCache
from keystead.services.frontend.application import KmsApplication
from keystead.services.frontend.health import HealthCheck
from keystead.services.frontend.replicator import ReplicationEndpoint, Replicator
from keystead.transport.shared_memory.cache_invalidation import CacheVersionTable
from tests.simulators.front_end import NoKeyStores, call_application, join_headers, make_http_request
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

    async def apply(self, change: KeyTransaction, **_: bool) -> None:
        """Write, unless the writer was killed."""
        if self.writes.left <= 0:
            raise RepositoryUnavailable("the process that writes has stopped")
        self.writes.left -= 1
        await super().apply(change)

    def restore_record(self, key_id: KeyId, record: KeyRecord) -> None:
        """Replace a key's record by an older one."""
        owner, _ = self._state.keys[key_id]
        self._state.keys[key_id] = owner, record


class RegionInMemory:
    """The modules and the key repository of one region."""

    def __init__(self, region: Region, seed: int, writes: WriteBudget) -> None:
        self.domain = ModuleDomain(2, seed, region=region).install_domain_key()
        self.front_end = FrontEnd(self.domain)
        self.repository = StoppingRepository(writes)
        self.down = False
        self.control_is_down = False
        """Whether this region's modules serve customers but exchange no replication messages."""
        self.tamper: Callable[[WorkItem], WorkItem] = lambda item: item
        self.written: list[bytes] = []
        """The replication messages of this region's modules, as on the network."""

    async def submit(self, item: WorkItem, _voucher: bytes, _digest: bytes = b"") -> WorkItemResult:
        """Execute an item."""
        return self._execute(item)

    def restore_record(self, key_id: KeyId, record: KeyRecord) -> None:
        """Replace a key's record by an older one, and restart all modules, which would remember the newer one."""
        self.repository.restore_record(key_id, record)
        for host in self.domain.hosts:
            host.start()
        self.front_end = FrontEnd(self.domain)

    def broadcast_committed_metadata(self, heads: Sequence[bytes]) -> None:
        """Notify the modules of the metadata records that were written."""
        self.front_end.announce_written_metadata(*heads)

    async def report_change_result(self, ticket: str, code: str) -> None:
        """Report the result of a change to the modules."""
        self.front_end.report_change_result(ticket, code)

    def _execute(self, item: WorkItem) -> WorkItemResult:
        self._check_is_up()
        (outcome,) = self.front_end.submit(self.tamper(item))
        if outcome.replication_message:
            self.written.append(outcome.replication_message)
        return outcome

    async def send_admin_request(self, request: messages.Request) -> messages.Response:
        """Call the second module, which has seen none of the customers' requests."""
        self._check_is_up()
        if self.control_is_down:
            raise PeerUnavailable("the region is disconnected")
        answer = self.domain.hosts[1].call(request)
        if isinstance(answer, messages.ErrorResponse):
            raise answer.to_exception()
        if isinstance(answer, messages.ReplicationMessagesResponse):
            self.written += answer.replication_messages.values()
        if isinstance(answer, messages.ApplyReplicationResponse) and answer.reply:
            self.written.append(answer.reply)
        return answer

    def has(self, key_id: str) -> bool:
        """Whether a key with this id exists."""
        return asyncio.run(self.repository.get_record(KeyId(key_id))) is not None

    def read_key_metadata(self, key_id: str) -> KeyMetadata:
        """Return a key's stored metadata."""
        return self.open_key(key_id).metadata

    def open_key(self, key_id: str) -> VerifiedKeyRecord:
        """Return a key as a module opens it."""
        return asyncio.run(self.open_key_async(key_id))

    async def open_key_async(self, key_id: str) -> VerifiedKeyRecord:
        """Return a key as a module opens it, from within an event loop."""
        record = await self.repository.get_record(KeyId(key_id))
        assert record is not None
        return self.domain.hosts[0].module.vault.open_record(record)

    def _check_is_up(self) -> None:
        if self.down:
            raise PeerUnavailable("the region is down")


@dataclass
class RegionResponse:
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

    key_store_client: Any = field(default_factory=NoKeyStores)
    permitted_stages: dict[tuple[Region, str], Any] = field(default_factory=dict)
    waits_for_replication: bool = False
    """Whether the test runs the replicator, so that a request that creates a replica waits for it."""

    def __post_init__(self) -> None:
        self.writes = WriteBudget()
        self.of = {name: RegionInMemory(name, seed, self.writes) for seed, name in enumerate(self.names, self.seed)}
        for region in self.of.values():
            region.domain.others = {name: other.domain for name, other in self.of.items() if other is not region}
        clock, randomness = self.of[self.names[0]].domain.clock, SeededRandomness(0, "regions")
        for region in self.of.values():
            region.domain.clock = clock
            for host in region.domain.hosts:
                host.module.clock = clock
        self.clock = clock
        caches = {
            name: RecordsCache(region.repository, clock, CacheVersionTable(randomness))
            for name, region in self.of.items()
        }
        self.access = {
            name: ReplicationEndpoint(region.repository, region.repository, region, caches[name].invalidate)
            for name, region in self.of.items()
        }
        self.replicator = Replicator(self.access, self.complaints.append)
        admission = AdmissionController(clock, dict.fromkeys(REQUEST_QUOTAS, inf))
        self.executors = {
            name: RequestExecutor(
                KeyRecordLoader(region.repository, caches[name]),
                caches[name],
                KeyStoreRelay(region, self.key_store_client),
                region.repository,
                admission,
                randomness,
                self._schedule_replication,
            )
            for name, region in self.of.items()
        }
        health = HealthCheck([], self.can_authenticate, [region.repository for region in self.of.values()], clock)
        self.application = KmsApplication(
            self,
            admission,
            self.executors,
            health,
            RequestIdGenerator(randomness),
            lambda _, kind: self.complaints.append(kind),
            permitted_stages=self.permitted_stages,
        )
        for region in self.of.values():
            asyncio.run(region.repository.allow_writes(region.domain.state.newest_key_id, 1))

    async def _schedule_replication(self, change: KeyTransaction) -> None:
        if self.waits_for_replication:
            await self.replicator.queue_changed_keys_and_wait(change)
        else:
            self.replicator.queue_changed_keys(change)

    async def authenticate(self, request: AuthenticationRequest) -> AuthenticatedRequest:
        """Return a proof for the region that the request was signed for."""
        return self._make_proof(request)

    async def can_authenticate(self) -> bool:
        """Return True: authentication is always available."""
        return True

    def _make_proof(self, request: AuthenticationRequest) -> AuthenticatedRequest:
        headers = join_headers(request)
        signed = headers[b"x-region"].decode()
        region = request.other_region or signed
        front_end = self.of[Region(region)].front_end
        stated = front_end.make_claims(headers[b"x-amz-target"].decode().removeprefix(KMS_TARGET_PREFIX), b"")
        claims = replace(
            stated,
            region=signed,
            other_region=request.other_region,
            principal=self.principal,
            account_policies=(*stated.account_policies, *self.account_policies),
            body=request.body_digest,
            existing_principals={
                name: self.unique_ids.get(name, name) for name in request.named_principals if name not in self.missing
            },
        )
        signature = b""
        if self.signer is not None:
            signature = self.signer.sign(claims.action, claims.body, claims.issued, signed)
        return AuthenticatedRequest(front_end.prover.prove(claims, signature), b"voucher", ACCOUNT, Region(region))

    def call(self, region: Region, operation: str, /, **members: Any) -> RegionResponse:
        """Handle a request that was signed for a region."""
        return asyncio.run(self.call_async(region, operation, **members))

    def call_successfully(self, region: Region, operation: str, /, **members: Any) -> dict[str, Any]:
        """Return the response to a request that must succeed."""
        answer = self.call(region, operation, **members)
        assert answer.status == 200, (answer, self.complaints)
        return answer.content

    def wait(self, milliseconds: int) -> None:
        """Advance the clock and renew the sessions."""
        self.clock.time += milliseconds
        for region in self.of.values():
            region.front_end = FrontEnd(region.domain)

    def call_successfully_as(self, principal: str, region: Region, operation: str, /, **members: Any) -> dict[str, Any]:
        """Return the response to another principal's request, which must succeed."""
        before, self.principal = self.principal, principal
        try:
            return self.call_successfully(region, operation, **members)
        finally:
            self.principal = before

    def settle(self) -> bool:
        """Replicate until nothing is due; return whether every message was delivered."""
        return asyncio.run(self.replicator.replicate_queued_keys())

    def restart_replication(self) -> None:
        """Restart the replicator, which first looks for interrupted work."""
        self.replicator = Replicator(self.access, self.complaints.append)
        asyncio.run(self._find_interrupted_work())

    async def _find_interrupted_work(self) -> None:
        """Find interrupted work, and assert that no key with pending messages is marked as settled."""
        for region in self.of.values():
            found = {key for key, _ in await region.repository.list_keys_awaiting_replication(KeyId(""), 100)}
            every = [key for key, _ in await region.repository.list_sealed_metadata(KeyId(""), 100)]
            assert found >= {
                key for key in every if has_pending_replication((await region.open_key_async(key)).metadata)
            }
        await self.replicator.queue_keys_with_unreplicated_changes()

    def create_replicated_key(self, *replicas: Region, **members: Any) -> str:
        """Return the id of a new key in the first region with replicas in these."""
        key: str = self.call_successfully(self.names[0], "CreateKey", MultiRegion=True, **members)["KeyMetadata"][
            "KeyId"
        ]
        for replica_region in replicas:
            self.call_successfully(self.names[0], "ReplicateKey", KeyId=key, ReplicaRegion=replica_region)
            assert self.settle()
        return key

    def delete_key(self, region: Region, key: str) -> None:
        """Delete a key whose waiting period has passed, as a coordinator does."""
        self.call_successfully(region, "ScheduleKeyDeletion", KeyId=key, PendingWindowInDays=7)
        self.wait(8 * 86_400_000)
        simulated = self.of[region]
        record = asyncio.run(simulated.repository.get_record(KeyId(key)))
        assert record is not None
        due = simulated.domain.hosts[0].call(messages.AttestDue((record.head,)))
        assert isinstance(due, messages.KeysDueForDeletionResponse)
        ended = simulated.domain.hosts[1].call(messages.EndDue(record.head, record.attachments, due.statements[0]))
        assert isinstance(ended, messages.ScheduledDeletionResponse), ended
        asyncio.run(simulated.repository.apply(ended.change))
        self.restart_replication()

    def describe_key(self, region: Region, key: str) -> dict[str, Any]:
        """Return a key's metadata."""
        content: dict[str, Any] = self.call_successfully(region, "DescribeKey", KeyId=key)["KeyMetadata"]
        return content

    async def call_async(self, region: Region, operation: str, /, **members: Any) -> RegionResponse:
        """Handle a request from within an event loop."""
        body = json.dumps(members).encode()
        headers = {
            "x-amz-target": find_operation(operation).target,
            "content-type": "application/x-amz-json-1.1",
            "x-region": region,
        }
        answer = await call_application(self.application, make_http_request(headers, body, secure=True))
        return RegionResponse(answer.status, json.loads(answer.body) if answer.body else {})
