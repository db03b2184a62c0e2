"""KMIP objects in a real security module, through the KMIP service's object store and a repository in memory."""

import asyncio
import json
from base64 import b64encode
from collections.abc import Awaitable, Callable, Sequence
from functools import wraps
from typing import Any
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from keystead import errors
from keystead.core.domain.change_request import (
    AddOperator,
    DeletedKey,
    UndeleteKeys,
)
from keystead.core.domain.state import Permission
from keystead.core.keys.kmip import (
    IDENTITY_POLICY_FOR_KMIP_CLIENTS,
    compute_name_digest,
    format_imported_id_index_entry,
    format_name_index_entry,
    format_owner_index_entry,
)
from keystead.core.keys.record import (
    KMIP_ATTRIBUTES_ATTACHMENT,
    KMIP_VALUE_ATTACHMENT,
    AliasChange,
    KeyRecord,
    KeyTransaction,
)
from keystead.core.operations.lifecycle import states
from keystead.core.operations.table import OPERATIONS, REQUEST_QUOTAS, find_operation
from keystead.core.protocols.authentication import AuthenticatedRequest, KmipRequest
from keystead.core.protocols.aws_json import kmip
from keystead.core.protocols.aws_json.kmip import KMIP_OPERATIONS, NewKmipObject
from keystead.core.protocols.module_session.messages import EndDue, ScheduledDeletionResponse
from keystead.core.protocols.module_session.work import WorkItem, WorkItemResult
from keystead.core.protocols.proof import IdentityPolicyClaims
from keystead.identifiers import KeyId, key_arn
from keystead.key_requests.admission import AdmissionController
from keystead.key_requests.execution import KeyStoreRelay, RequestExecutor
from keystead.key_requests.location import KeyRecordLoader
from keystead.key_requests.records_cache import RecordsCache
from keystead.services.kmip.object_store import (
    MAX_WAIT_PER_REQUEST_SECONDS,
    BlockingRateLimiter,
    KmipCaller,
    KmipObjectStore,
)
from keystead.transport.shared_memory.cache_invalidation import CacheVersionTable
from tests.simulators.deleted_keys import make_undeleter
from tests.simulators.kmip_objects import make_unreachable_limit
from tests.simulators.memory_keys import MemoryKeyRepository
from tests.simulators.modules import ACCOUNT, REGION, SHREDDABLE_POLICY, FrontEnd, ModuleDomain
from tests.simulators.operations import OTHER_ACCOUNT, expect_service_error

NAS, CEPH, ADMIN, FOREIGN_NAS = (KmipCaller(bytes([number]) * 32, "192.0.2.7") for number in range(4))
ALLOW_ALL = json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "*", "Resource": "*"}]})
SECRET = b"correct horse battery staple"
DAY_MS = 86_400_000


def build_user_claims(
    name: str, account: str = ACCOUNT, policy: str = IDENTITY_POLICY_FOR_KMIP_CLIENTS
) -> dict[str, Any]:
    """Return the claims of a user that a certificate has identified."""
    return {
        "principal": f"arn:aws:iam::{account}:user/kmip/{name}",
        "account": account,
        "attached": IdentityPolicyClaims(f"AIDA{name.upper():A<17}", "", (policy,), "", ()),
        "context": {"kms:viaservice": "kmip"},
    }


def make_secret_object(*names: str, **members: Any) -> NewKmipObject:
    """Return a secret to register."""
    return NewKmipObject(**{"attributes": b"attributes", "names": list(names), "value": SECRET} | members)


class Installation:
    """One module, a repository, and the request stages. It stands in for the authentication service itself."""

    def __init__(self) -> None:
        self.domain = ModuleDomain(1).install_domain_key()
        operator = replace(self.domain.operators["front-end"], permissions=(Permission.KMIP,))
        self.domain.change(AddOperator(operator))
        self.front_end = FrontEnd(self.domain)
        self.users = {
            NAS.fingerprint: build_user_claims("NAS"),
            CEPH.fingerprint: build_user_claims("ceph"),
            ADMIN.fingerprint: build_user_claims("admin", policy=ALLOW_ALL),
            FOREIGN_NAS.fingerprint: build_user_claims("nas", OTHER_ACCOUNT, ALLOW_ALL),
        }
        self.repository = MemoryKeyRepository()
        self.module_failures: list[Exception] = []
        self.write_failures: list[Exception] = []
        clock, randomness = self.domain.clock, self.domain.randomness
        cache = RecordsCache(self.repository, clock, CacheVersionTable(randomness))
        this: Any = self
        self.admission = AdmissionController(clock)
        self.executor = RequestExecutor(
            KeyRecordLoader(self.repository, cache), cache, KeyStoreRelay(this, this), this, self.admission, randomness
        )
        self.store = KmipObjectStore(
            this,
            self.executor,
            REGION,
            dict.fromkeys(REQUEST_QUOTAS, float("inf")),
            clock,
            make_unreachable_limit(clock),
        )

    async def authenticate(self, request: KmipRequest) -> AuthenticatedRequest:
        """Return a proof for the user of the certificate."""
        user = self.users.get(request.fingerprint)
        if user is None:
            raise errors.ServiceError("UnrecognizedClientException")
        return self.prove(request.action, b"", **user, body_digest=request.body_digest)

    def prove(self, action: str, body: bytes, body_digest: bytes = b"", **changed: Any) -> AuthenticatedRequest:
        """Return a proof, by default for the root user."""
        claims = self.front_end.make_claims(action, body, **changed)
        claims = replace(claims, body=body_digest or claims.body)
        voucher = self.front_end.voucher.operator_key_token
        return AuthenticatedRequest(self.front_end.prover.prove(claims, b""), voucher, claims.account, REGION)

    async def submit(self, item: WorkItem, _voucher: bytes, _digest: bytes = b"") -> WorkItemResult:
        """Have the module execute an item."""
        if self.module_failures:
            raise self.module_failures.pop()
        return self.front_end.submit(item)[0]

    def broadcast_committed_metadata(self, heads: Sequence[bytes]) -> None:
        """Tell the module of written records."""
        self.front_end.announce_written_metadata(*heads)

    record_uses = MemoryKeyRepository.record_uses

    async def report_change_result(self, ticket: str, code: str) -> None:
        """Report the result of a change to the module."""
        self.front_end.report_change_result(ticket, code)

    async def apply(self, change: KeyTransaction, **options: bool) -> None:
        """Write a change, and then lose the confirmation if a test says so."""
        await self.repository.apply(change, **options)
        if self.write_failures:
            raise self.write_failures.pop()

    async def call(self, action: str, claims: dict[str, Any] | None = None, **members: Any) -> Any:
        """Execute any request, by default one that the root user has signed."""
        body = json.dumps(members).encode()
        admitted = AdmissionController(self.domain.clock).admit(
            find_operation(action), body, self.prove(action, body, **claims or {})
        )
        outcome = (await self.executor.execute(admitted)).outcome
        if outcome.code:
            raise errors.ServiceError(outcome.code, outcome.message)
        return json.loads(bytes(outcome.body) or b"{}")

    async def create(self, caller: KmipCaller = NAS, *names: str) -> KeyId:
        """Register a secret."""
        (created,) = await self.store.create(caller, [make_secret_object(*names)])
        return KeyId(created.key_id)

    async def list_ids(self, caller: KmipCaller = NAS) -> list[str]:
        """Return the IDs of a client's objects."""
        return [stored.key_id async for stored in self.store.list_objects(caller)]

    async def find_id(self, name: str, caller: KmipCaller = NAS) -> str | None:
        """Return the ID of a client's object with this name."""
        found = await self.store.find(caller, name)
        return None if found is None else found.key_id

    async def read_record(self, key_id: KeyId) -> KeyRecord:
        """Return a stored record."""
        record = await self.repository.get_record(key_id)
        assert record is not None
        return record


@pytest.fixture
def site() -> Installation:
    """An installation without keys."""
    installation = Installation()
    asyncio.run(installation.repository.allow_writes(installation.domain.state.newest_key_id, 1))
    return installation


def run_in_event_loop(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    """Run a test that is a coroutine."""
    return wraps(test)(lambda **fixtures: asyncio.run(test(**fixtures)))


@run_in_event_loop
async def test_a_registered_value_comes_back_and_is_stored_encrypted(site: Installation) -> None:
    """Only Get returns it, and Get counts as a use of the key."""
    key_id = await site.create(NAS, "volume-1")
    assert (await site.store.describe(NAS, key_id)).value is None
    assert (await site.call("GetKeyLastUsage", KeyId=key_id))["KeyLastUsage"] == {}
    stored = await site.store.get(NAS, key_id)
    assert (stored.value, stored.attributes, stored.revision) == (SECRET, b"attributes", 1)
    assert (await site.call("GetKeyLastUsage", KeyId=key_id))["KeyLastUsage"]["Operation"] == "Decrypt"
    assert not any(SECRET in content for content in (await site.read_record(key_id)).attachments.values())
    described = await site.call("DescribeKey", KeyId=key_id)
    assert described["KeyMetadata"]["Description"] == 'KMIP object "volume-1" of nas'
    assert (await site.call("ListAliases"))["Aliases"] == []


@run_in_event_loop
async def test_the_largest_object_fits(site: Installation) -> None:
    """With the longest names, in characters that take six bytes in JSON."""
    names = [f"{number}".ljust(kmip.MAX_NAME_CHARACTERS, "\0") for number in range(kmip.MAX_NAMES_PER_OBJECT)]
    large = make_secret_object(*names, value=b"v" * kmip.MAX_VALUE_BYTES, attributes=b"a" * kmip.MAX_ATTRIBUTES_BYTES)
    first, _ = await site.store.create(NAS, [large, replace(large, names=[])])
    stored = await site.store.get(NAS, first.key_id)
    assert (stored.value, stored.attributes) == (large.value, large.attributes)
    assert [await site.find_id(name) for name in names] == [first.key_id] * len(names)


@run_in_event_loop
async def test_a_pair_is_created_whole_or_not_at_all(site: Installation) -> None:
    """The halves name each other, and generated values differ."""
    half = make_secret_object(value=None, random_bytes=32)
    first, second = await site.store.create(NAS, [half, replace(half, names=["taken"])])
    assert (first.linked_key_id, second.linked_key_id) == (second.key_id, first.key_id)
    values = {(await site.store.get(NAS, created.key_id)).value for created in (first, second)}
    assert [len(value or b"") for value in values] == [32, 32]
    with expect_service_error("AlreadyExistsException"):
        await site.store.create(NAS, [make_secret_object("free"), make_secret_object("taken")])
    assert await site.repository.count_keys() == 2
    assert await site.find_id("free") is None


@pytest.mark.parametrize(
    "objects",
    [
        [],
        [make_secret_object()] * 3,
        [make_secret_object(value=None)],
        [make_secret_object(value=b"")],
        [make_secret_object(random_bytes=16)],
        [make_secret_object(value=bytes(kmip.MAX_VALUE_BYTES + 1))],
        [make_secret_object(attributes=bytes(kmip.MAX_ATTRIBUTES_BYTES + 1))],
        [make_secret_object("")],
        [make_secret_object("a", "a")],
        [make_secret_object("a"), make_secret_object("a")],
        [make_secret_object(*"abcde")],
    ],
    ids=range(11),
)
@run_in_event_loop
async def test_invalid_objects_change_nothing(site: Installation, objects: list[NewKmipObject]) -> None:
    """Each is a ValidationException."""
    with expect_service_error("ValidationException"):
        await site.store.create(NAS, objects)
    assert await site.repository.count_keys() == 0


@run_in_event_loop
async def test_names_are_unique_for_each_client_and_follow_updates(site: Installation) -> None:
    """An update changes neither the value nor anything at all if it fails."""
    first, second = await site.create(NAS, "a"), await site.create(NAS, "b")
    of_ceph = await site.create(CEPH, "a")
    assert [await site.find_id("a"), await site.find_id("a", CEPH), await site.find_id("A")] == [first, of_ceph, None]
    with expect_service_error("AlreadyExistsException"):
        await site.store.update(NAS, second, 1, b"lost", ["a"])
    assert (await site.store.update(NAS, first, 1, b"renamed", ["c"])).revision == 2
    with expect_service_error("ConflictException"):
        await site.store.update(NAS, first, 1, b"stale", ["c"])
    assert [await site.find_id(name) for name in "abc"] == [None, second, first]
    assert (await site.store.get(NAS, second)).attributes == b"attributes"
    stored = await site.store.get(NAS, first)
    assert (stored.value, stored.attributes) == (SECRET, b"renamed")
    assert '"c"' in (await site.call("DescribeKey", KeyId=first))["KeyMetadata"]["Description"]


@run_in_event_loop
async def test_destroy_frees_the_names_and_can_be_undone(site: Installation) -> None:
    """The object comes back without a name that another object has taken."""
    key_id = await site.create(NAS, "a", "b")
    await site.store.destroy(NAS, key_id)
    for call in (site.store.get, site.store.describe, site.store.destroy):
        with expect_service_error("NotFoundException"):
            await call(NAS, key_id)
    assert await site.list_ids() == []
    successor = await site.create(NAS, "a")
    await site.call("CancelKeyDeletion", KeyId=key_id)
    await site.call("EnableKey", KeyId=key_id)
    assert (await site.find_id("a"), await site.find_id("b")) == (successor, key_id)
    assert (await site.store.describe(NAS, key_id)).name_digests == [compute_name_digest("b")]
    assert (await site.store.get(NAS, key_id)).value == SECRET


@run_in_event_loop
async def test_an_administrators_deletion_keeps_the_object_visible_and_its_name_taken(site: Installation) -> None:
    key_id = await site.create(NAS, "a")
    await site.call("ScheduleKeyDeletion", KeyId=key_id)
    assert (await site.find_id("a"), await site.list_ids()) == (key_id, [key_id])
    with expect_service_error("KMSInvalidStateException"):
        await site.store.get(NAS, key_id)
    with expect_service_error("AlreadyExistsException"):
        await site.create(NAS, "a")
    await site.call("CancelKeyDeletion", KeyId=key_id)
    await site.call("EnableKey", KeyId=key_id)
    assert ((await site.store.get(NAS, key_id)).value, await site.find_id("a")) == (SECRET, key_id)


@run_in_event_loop
async def test_a_deletion_in_metadata_format_5_can_be_cancelled(site: Installation) -> None:
    """That format does not say who has scheduled the deletion."""
    key_id = await site.create(NAS, "a")
    with patch.object(states, "_identify_kmip_deleter", return_value=None):
        await site.call("ScheduleKeyDeletion", KeyId=key_id)
    assert site.domain.hosts[0].module.vault.open_record(await site.read_record(key_id)).metadata.format == 5
    await site.call("CancelKeyDeletion", KeyId=key_id)
    assert await site.find_id("a") == key_id


@run_in_event_loop
async def test_policies_and_searches_tell_objects_from_other_keys(site: Installation) -> None:
    key_id, ordinary = await site.create(NAS), (await site.call("CreateKey"))["KeyMetadata"]["KeyId"]
    policy = json.loads(ALLOW_ALL)
    condition = {"Null": {"keystead:KmipClient": "false"}}
    policy["Statement"].append({"Effect": "Deny", "Action": "kms:*", "Resource": "*", "Condition": condition})
    tool = build_user_claims("tool", policy=json.dumps(policy)) | {"context": {}}
    await site.call("ScheduleKeyDeletion", tool, KeyId=ordinary)
    with expect_service_error("AccessDeniedException"):
        await site.call("ScheduleKeyDeletion", tool, KeyId=key_id)
    found = (await site.call("Keystead.SearchKeys"))["Keys"]
    assert {key["KeyMetadata"]["KeyId"]: key.get("KmipClient") for key in found} == {key_id: "nas", ordinary: None}


@run_in_event_loop
async def test_an_imported_id_is_unique_for_its_client_until_the_key_is_gone(site: Installation) -> None:
    for caller in (NAS, CEPH):
        await site.store.create_imported(caller, make_secret_object(value=caller.fingerprint), "17")
    assert [(await site.store.get(caller, "17")).value for caller in (NAS, CEPH)] == [NAS.fingerprint, CEPH.fingerprint]
    key_id = (await site.store.describe(NAS, "17")).key_id
    await site.store.destroy(NAS, key_id)
    assert await site.store.find_by_id(NAS, "17") is None
    with expect_service_error("AlreadyExistsException"):
        await site.store.create_imported(NAS, make_secret_object(), "17")
    await site.call("CancelKeyDeletion", KeyId=key_id)
    assert (await site.store.describe(NAS, "17")).key_id == key_id


@run_in_event_loop
async def test_an_imported_id_neither_reaches_nor_hides_the_key_with_that_id(site: Installation) -> None:
    own, foreign = await site.create(NAS), await site.create(CEPH)
    with expect_service_error("AlreadyExistsException"):
        await site.store.create_imported(NAS, make_secret_object(), own)
    await site.store.create_imported(NAS, make_secret_object(value=b"imported"), foreign)
    assert [(await site.store.get(caller, foreign)).value for caller in (NAS, CEPH)] == [b"imported", SECRET]


@run_in_event_loop
async def test_a_forged_index_entry_gives_no_object_under_an_imported_id(site: Installation) -> None:
    entry = AliasChange(ACCOUNT, REGION, format_imported_id_index_entry("nas", "17"), await site.create(NAS), None)
    await site.repository.apply(KeyTransaction((), (entry,)))
    with expect_service_error("KMSInternalException"):
        await site.store.get(NAS, "17")


@run_in_event_loop
async def test_only_the_client_imports(site: Installation) -> None:
    new = {"Attributes": "eA==", "RandomBytes": 1, "ImportedId": "17"}
    with expect_service_error("ValidationException"):
        await site.call(kmip.CREATE_KMIP_OBJECTS_OPERATION, Owner="nas", Objects=[new])


@run_in_event_loop
async def test_the_keys_controls_apply_to_its_object(site: Installation) -> None:
    """DisableKey, the key policy and ShredKey."""
    key_id = await site.create(NAS, "a")
    await site.call("DisableKey", KeyId=key_id)
    with expect_service_error("DisabledException"):
        await site.store.get(NAS, key_id)
    assert await site.find_id("a") == key_id
    await site.call("EnableKey", KeyId=key_id)
    policy = json.loads(SHREDDABLE_POLICY)
    policy["Statement"].append({"Effect": "Deny", "Principal": "*", "Action": "kms:Decrypt", "Resource": "*"})
    await site.call("PutKeyPolicy", KeyId=key_id, Policy=json.dumps(policy))
    with expect_service_error("AccessDeniedException"):
        await site.store.get(NAS, key_id)
    await site.call("Keystead.ShredKey", KeyId=key_id)
    with expect_service_error("NotFoundException"):
        await site.store.describe(NAS, key_id)
    await site.create(NAS, "a")


@pytest.mark.parametrize("ending", ["rule", "destroy", "deletion"])
@run_in_event_loop
async def test_a_key_that_is_due_leaves_no_index_entry(site: Installation, ending: str) -> None:
    """The coordinator supplies only the metadata."""
    key_id = await site.create(NAS, "a")
    await site.call("PutKeyPolicy", KeyId=key_id, Policy=SHREDDABLE_POLICY)
    if ending == "rule":
        await site.call("Keystead.PutShreddingRule", KeyId=key_id, AgeInDays=8)
    elif ending == "deletion":
        await site.call("ScheduleKeyDeletion", KeyId=key_id)
    else:
        await site.store.destroy(NAS, key_id)
    site.domain.clock.time += 30 * DAY_MS
    ended = site.domain.hosts[0].call(EndDue((await site.read_record(key_id)).head, {}, b""))
    assert isinstance(ended, ScheduledDeletionResponse)
    await site.repository.apply(ended.change)
    assert not site.repository.snapshot().aliases


@run_in_event_loop
async def test_an_undeleted_object_has_its_value_and_the_names_that_are_still_free(site: Installation) -> None:
    key_id = await site.create(NAS, "free", "taken")
    await site.store.destroy(NAS, key_id)
    other = await site.create(NAS, "taken")
    await make_undeleter(site.domain, site.repository).undelete_keys(await finish_deletion(site, key_id))
    await site.call("EnableKey", KeyId=key_id)
    assert bytes((await site.store.get(NAS, key_id)).value) == SECRET
    assert [(await site.store.find(NAS, name)).key_id for name in ("free", "taken")] == [key_id, other]
    assert {*await site.list_ids()} == {key_id, other}


@run_in_event_loop
async def test_an_object_is_not_undeleted_while_another_has_its_imported_id(site: Installation) -> None:
    await site.store.create_imported(NAS, make_secret_object(), "17")
    ((key_id, _),) = await site.repository.list_sealed_metadata(KeyId(""), 2)
    await site.call("ScheduleKeyDeletion", KeyId=key_id)
    approved = await finish_deletion(site, key_id)
    await site.store.create_imported(NAS, make_secret_object(), "17")
    with pytest.raises(errors.StateMismatch, match="has taken the ID"):
        await make_undeleter(site.domain, site.repository).undelete_keys(approved)


async def finish_deletion(site: Installation, key_id: KeyId) -> bytes:
    """Let the waiting period pass, and return an approved request to undelete the key."""
    site.domain.clock.time += 30 * DAY_MS
    site.front_end = FrontEnd(site.domain)
    ended = site.domain.hosts[0].call(EndDue((await site.read_record(key_id)).head, {}, b""))
    await site.repository.apply(ended.change)
    deleted = DeletedKey(key_arn(REGION, ACCOUNT, key_id), site.domain.clock.now())
    return site.domain.make_approved_request(UndeleteKeys((deleted,)))


@run_in_event_loop
async def test_a_list_has_the_clients_own_objects_in_pages(site: Installation) -> None:
    """Oldest first. A client that needs one more page than the last full one gets it."""
    await site.create(CEPH)
    await site.call("CreateKey")
    created = []
    for _ in range(kmip.OBJECTS_PER_PAGE + 1):
        site.domain.clock.time += 1
        created.append(await site.create())
    assert await site.list_ids() == created


@run_in_event_loop
async def test_the_kmip_service_reaches_no_ordinary_key_and_no_other_clients_object(site: Installation) -> None:
    """Even for a client whose policy allows everything, and with forged index entries that point to those keys."""
    ordinary = KeyId((await site.call("CreateKey"))["KeyMetadata"]["KeyId"])
    of_nas = await site.create(NAS, "a")
    for key_id in (ordinary, of_nas):
        entries = (
            format_name_index_entry("admin", compute_name_digest(key_id)),
            format_owner_index_entry("admin", key_id),
        )
        await site.repository.apply(
            KeyTransaction((), tuple(AliasChange(ACCOUNT, REGION, entry, key_id, None) for entry in entries))
        )
        before = await site.read_record(key_id)
        for caller in (ADMIN, FOREIGN_NAS):
            for call in (site.store.get, site.store.describe, site.store.destroy):
                with expect_service_error("NotFoundException", "The object does not exist."):
                    await call(caller, key_id)
            with expect_service_error("NotFoundException"):
                await site.store.update(caller, key_id, 1, b"x", [])
        with expect_service_error("AccessDeniedException"):
            await site.call(
                kmip.GET_KMIP_OBJECT_OPERATION,
                site.users[FOREIGN_NAS.fingerprint],
                KeyId=f"arn:aws:kms:{REGION}:{ACCOUNT}:key/{key_id}",
            )
        with expect_service_error("KMSInternalException"):
            await site.store.find(ADMIN, key_id)
        assert await site.read_record(key_id) == before
    assert await site.list_ids(ADMIN) == []
    admin = site.users[ADMIN.fingerprint]
    with expect_service_error("NotFoundException"):
        await site.call(kmip.DESCRIBE_KMIP_OBJECT_OPERATION, admin, Owner="nas", Name="a")
    with expect_service_error("AccessDeniedException"):
        await site.call(kmip.LIST_KMIP_OBJECTS_OPERATION, admin, Owner="nas")
    with expect_service_error("AccessDeniedException"):
        await site.call(
            kmip.CREATE_KMIP_OBJECTS_OPERATION, admin, Owner="nas", Objects=[{"Attributes": "eA==", "RandomBytes": 1}]
        )


def test_a_certificate_allows_no_other_operation(site: Installation) -> None:
    """The module refuses them itself, and refuses the root user and roles."""
    admin = site.users[ADMIN.fingerprint]
    for action in OPERATIONS.keys() - KMIP_OPERATIONS:
        outcome = site.front_end.submit_one(action, b"{}", **admin)
        assert (outcome.code, outcome.message) == (
            "AccessDeniedException",
            "A TLS client certificate must belong to an IAM user, and can be used only for KMIP operations.",
        )
    role = replace(admin["attached"], role=f"arn:aws:iam::{ACCOUNT}:role/admin")
    for claims in ({"context": admin["context"]}, admin | {"attached": role}):
        assert (
            site.front_end.submit_one(kmip.LIST_KMIP_OBJECTS_OPERATION, b'{"Owner":"a"}', **claims).code
            == "AccessDeniedException"
        )


@run_in_event_loop
async def test_an_access_key_reaches_no_value(site: Installation) -> None:
    """Not even the owner's. The key serves nothing else, and does not rotate."""
    key_id = await site.create(ADMIN)
    signed = site.users[ADMIN.fingerprint] | {"context": {}}
    for action in KMIP_OPERATIONS - {kmip.CREATE_KMIP_OBJECTS_OPERATION}:
        with expect_service_error("AccessDeniedException", f"Only the KMIP service can call {action}."):
            await site.call(
                action,
                signed,
                **{"KeyId": key_id, "Revision": 1, "Attributes": "eA=="}
                if action != kmip.LIST_KMIP_OBJECTS_OPERATION
                else {"Owner": "admin"},
            )
    ciphertext = b64encode((await site.read_record(key_id)).attachments[KMIP_VALUE_ATTACHMENT]).decode()
    context = {"kmip": "value"}
    other = (await site.call("CreateKey"))["KeyMetadata"]["KeyId"]
    uses: dict[str, dict[str, Any]] = {
        "Decrypt": {"CiphertextBlob": ciphertext, "EncryptionContext": context},
        "ReEncrypt": {"CiphertextBlob": ciphertext, "SourceEncryptionContext": context, "DestinationKeyId": other},
        "Encrypt": {"KeyId": key_id, "Plaintext": "eA=="},
        "Keystead.Encrypt": {"KeyId": key_id, "Plaintext": "eA=="},
        "GenerateDataKey": {"KeyId": key_id, "KeySpec": "AES_256"},
        "GenerateDataKeyPair": {"KeyId": key_id, "KeyPairSpec": "ECC_NIST_P256"},
    }
    for action, members in uses.items():
        with expect_service_error("InvalidKeyUsageException"):
            await site.call(action, **members)
    batch = await site.call("Keystead.EncryptBatch", KeyId=key_id, Items=[{"Plaintext": "eA=="}])
    assert "InvalidKeyUsageException" in json.dumps(batch)
    for action in ("RotateKeyOnDemand", "EnableKeyRotation"):
        with expect_service_error("UnsupportedOperationException"):
            await site.call(action, KeyId=key_id)
    assert (await site.call("GetKeyRotationStatus", KeyId=key_id))["KeyRotationEnabled"] is False
    assert (await site.call("ListKeyRotations", KeyId=key_id))["Rotations"] == []
    await site.call("CreateAlias", AliasName="alias/named", TargetKeyId=key_id)
    with expect_service_error("UnsupportedOperationException"):
        await site.call("Keystead.CreateKey", KeyId="named", KeyMaterialId="second")


@run_in_event_loop
async def test_an_administrator_creates_a_key_for_a_client_without_learning_it(site: Installation) -> None:
    """This needs a permission that ``kms:*`` does not include."""
    generated = [{"Attributes": "eA==", "RandomBytes": 32, "Names": ["bucket-key"]}]
    only_kms = build_user_claims("ops", policy=ALLOW_ALL.replace('"Action": "*"', '"Action": "kms:*"')) | {
        "context": {}
    }
    with expect_service_error("AccessDeniedException"):
        await site.call(kmip.CREATE_KMIP_OBJECTS_OPERATION, only_kms, Owner="ceph", Objects=generated)
    with expect_service_error("ValidationException"):
        await site.call(kmip.CREATE_KMIP_OBJECTS_OPERATION, only_kms, Objects=generated)
    with expect_service_error("ValidationException"):
        await site.call(
            kmip.CREATE_KMIP_OBJECTS_OPERATION, Owner="ceph", Objects=[{"Attributes": "eA==", "Value": "eA=="}]
        )
    with expect_service_error("ValidationException"):
        await site.call(kmip.CREATE_KMIP_OBJECTS_OPERATION, Owner="ceph/object", Objects=generated)
    (created,) = (await site.call(kmip.CREATE_KMIP_OBJECTS_OPERATION, Owner="Ceph", Objects=generated))["Objects"]
    assert "Value" not in created
    assert await site.find_id("bucket-key", CEPH) == created["KeyId"]
    assert len((await site.store.get(CEPH, created["KeyId"])).value or b"") == 32


@pytest.mark.parametrize("kind", [KMIP_VALUE_ATTACHMENT, KMIP_ATTRIBUTES_ATTACHMENT])
@run_in_event_loop
async def test_a_substituted_attachment_is_refused(site: Installation, kind: str) -> None:
    """The metadata names both by their digests."""
    key_id = await site.create()
    (other,) = await site.store.create(NAS, [make_secret_object(attributes=b"other")])
    record, donor = await site.read_record(key_id), await site.read_record(KeyId(other.key_id))
    forged = replace(record, attachments=record.attachments | {kind: donor.attachments[kind]})
    body = json.dumps({"KeyId": key_id}).encode()
    outcome = site.front_end.submit_one(kmip.GET_KMIP_OBJECT_OPERATION, body, forged, **site.users[NAS.fingerprint])
    assert outcome.code == "KMSInternalException"


@run_in_event_loop
async def test_a_certificate_that_is_revoked_or_moved_loses_its_objects_at_once(site: Installation) -> None:
    """The store caches only a guess of the owner."""
    of_nas, of_ceph = await site.create(NAS, "a"), await site.create(CEPH, "a")
    assert await site.find_id("a") == of_nas
    site.users[NAS.fingerprint] = site.users[CEPH.fingerprint]
    assert await site.find_id("a") == of_ceph
    del site.users[NAS.fingerprint]
    with expect_service_error("UnrecognizedClientException"):
        await site.store.get(NAS, of_ceph)


@run_in_event_loop
async def test_a_call_is_retried_unless_it_may_have_been_stored(site: Installation) -> None:
    """A module that does not respond has stored nothing, but a database that does not respond may have."""
    site.module_failures = [errors.PeerUnavailable("no module")] * 2
    await site.create()
    site.write_failures = [errors.RepositoryUnavailable("connection lost")]
    with expect_service_error("DependencyTimeoutException"):
        await site.create()
    assert await site.repository.count_keys() == 2


def test_requests_over_a_quota_wait_their_turn_up_to_a_limit() -> None:
    """One second's worth passes at once. A request that is refused takes no turn, and accounts are independent."""
    quotas = BlockingRateLimiter({"quota": 4.0})
    delays = [quotas.reserve("a", "quota", 0.0, MAX_WAIT_PER_REQUEST_SECONDS) for _ in range(50)]
    assert delays == [0.0] * 4 + [number / 4 for number in range(1, 41)] + [None] * 6
    assert quotas.reserve("b", "quota", 0.0, MAX_WAIT_PER_REQUEST_SECONDS) == 0.0
    assert quotas.reserve("a", "quota", 1.0, 1.0 + MAX_WAIT_PER_REQUEST_SECONDS) == 9.25


def test_an_unknown_client_cannot_search_even_for_an_impossible_name(site) -> None:
    stranger = KmipCaller(b"s" * 32, "192.0.2.7")
    with pytest.raises(errors.ServiceError) as refused:
        asyncio.run(site.store.find(stranger, ""))
    assert refused.value.code == "UnrecognizedClientException"


def test_an_unknown_certificate_identifies_no_client(site) -> None:
    with pytest.raises(errors.ServiceError) as refused:
        asyncio.run(site.store.identify(KmipCaller(b"s" * 32, "192.0.2.7")))
    assert refused.value.code == "UnrecognizedClientException"
