"""Custom key stores: the parts of the module and of the key store service, in one process."""

import asyncio
from collections.abc import Iterator
from typing import Any

import pytest
from msgspec import structs

from keystead.core.key_stores.store import CLOUDHSM_STORE_TYPE, KEY_CREATION_GRACE_PERIOD_MS, KeyStore, KeyStoreFailure
from keystead.core.keys.metadata import BUILT_IN_KEY_STORE_ID, DAY_MS, BackingKey
from keystead.core.keys.record import KeyRecord
from keystead.core.operations.key_store_port import UnconfiguredKeyStoreClient
from keystead.core.protocols.key_store_requests import KeyStoreRequest, KeyStoreResponse, sign_request, sign_response
from keystead.core.tokens.ciphertext_blob import CiphertextBlob, KeyStoreCiphertextBlob, decode_any_blob
from keystead.errors import FormatError, NotAMember, ProofReplayed, Refusal, ServiceError, SignatureError
from keystead.identifiers import KeyId
from keystead.services.key_stores import reconciliation
from tests.simulators.key_stores import (
    HSM_STORE_PARAMETERS,
    XKS_STORE_PARAMETERS,
    SimulatedKeyStores,
    run_simulated_key_stores,
)
from tests.simulators.operations import OTHER_ACCOUNT, SimulatedService, expect_service_error
from tests.simulators.parties import make_person

SECRET = b"attack at dawn"


@pytest.fixture
def service() -> SimulatedService:
    """A service without keys."""
    return SimulatedService()


@pytest.fixture
def stores(service: SimulatedService) -> Iterator[SimulatedKeyStores]:
    """The key store service, without key stores."""
    with run_simulated_key_stores(service) as stores:
        yield stores


@pytest.fixture
def store(stores: SimulatedKeyStores) -> str:
    """A connected CloudHSM key store."""
    return stores.create()


@pytest.fixture
def key(service: SimulatedService, store: str) -> KeyId:
    """A key in it."""
    return service.create(origin="AWS_CLOUDHSM", custom_key_store_id=store)


def make_external_key_parameters(stores: SimulatedKeyStores) -> dict[str, Any]:
    """Return the members of CreateKey for a key in a new external key store."""
    return {
        "origin": "EXTERNAL_KEY_STORE",
        "custom_key_store_id": stores.create(**XKS_STORE_PARAMETERS),
        "xks_key_id": "payments",
    }


def disconnect(service: SimulatedService, store: str) -> None:
    """Disconnect a key store."""
    service.call("DisconnectCustomKeyStore", custom_key_store_id=store)


def test_a_key_in_a_key_store_uses_two_layers_of_encryption(
    service: SimulatedService, stores: SimulatedKeyStores, key: KeyId
) -> None:
    """The key store sees neither plaintexts nor data keys, and the inner ciphertext does not decrypt by itself."""
    ciphertext = service.encrypt(key, SECRET, encryption_context={"a": "b"})
    assert service.decrypt(ciphertext, encryption_context={"a": "b"}) == SECRET
    data_key = service.call("GenerateDataKey", key_id=key, key_spec="AES_256")
    plaintext = bytes(data_key.plaintext)
    assert service.decrypt(data_key.ciphertext_blob) == plaintext
    assert not any(secret in request.content for request in stores.carried for secret in (SECRET, plaintext))
    (inner,) = [request.content for request in stores.carried if request.operation == "Encrypt"]
    assert isinstance(decode_any_blob(ciphertext), KeyStoreCiphertextBlob)
    assert isinstance(decode_any_blob(inner), CiphertextBlob)
    with expect_service_error("InvalidCiphertextException", None):
        service.decrypt(inner, encryption_context={"a": "b"})


@pytest.mark.parametrize("origin", ["source", "destination", "both"])
def test_reencrypt_works_with_key_stores(service: SimulatedService, key: KeyId, store: str, origin: str) -> None:
    """The key store can hold the source key, the destination key or both."""
    place: dict[str, Any] = {"origin": "AWS_CLOUDHSM", "custom_key_store_id": store} if origin == "both" else {}
    other = service.create(**place)
    source, destination = (other, key) if origin == "destination" else (key, other)
    moved = service.call("ReEncrypt", ciphertext_blob=service.encrypt(source), destination_key_id=destination)
    assert service.decrypt(moved.ciphertext_blob) == SECRET


def test_the_number_of_layers_cannot_be_changed(service: SimulatedService, key: KeyId) -> None:
    """Altering the prefix of a ciphertext makes decryption fail."""
    plain = service.create()
    ciphertext = service.encrypt(plain)
    with expect_service_error("InvalidCiphertextException", None):
        service.decrypt(b"\x02" + ciphertext[1:])
    with expect_service_error("InvalidCiphertextException", None):
        service.decrypt(b"\x01" + service.encrypt(key)[1:])


def test_the_inner_ciphertext_must_match_key_and_version(
    service: SimulatedService, stores: SimulatedKeyStores, key: KeyId, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The module checks this, whatever the key store returns."""
    ciphertext, decrypt = service.encrypt(key), stores.backing.decrypt

    async def lying(store: KeyStore, request: KeyStoreRequest) -> bytes:
        return structs.replace(CiphertextBlob.decode(await decrypt(store, request)), version=2).encode()

    monkeypatch.setattr(stores.backing, "decrypt", lying)
    with expect_service_error("InvalidCiphertextException", None):
        service.decrypt(ciphertext)


def test_describe_key_reports_the_key_store(service: SimulatedService, stores: SimulatedKeyStores, store: str) -> None:
    """The response has the cluster of an HSM key or the ID of an external key, and no material ID."""
    told = service.call("CreateKey", origin="AWS_CLOUDHSM", custom_key_store_id=store).key_metadata
    assert (told.origin, told.custom_key_store_id, told.cloud_hsm_cluster_id) == (
        "AWS_CLOUDHSM",
        store,
        "cluster-a2b3c4d5e6f",
    )
    assert told.current_key_material_id is None
    assert service.call("DescribeKey", key_id=told.key_id).key_metadata == told
    members = make_external_key_parameters(stores)
    told = service.call("CreateKey", **members).key_metadata
    assert (told.cloud_hsm_cluster_id, told.xks_key_configuration.id) == (None, "payments")
    with expect_service_error("XksKeyAlreadyInUseException"):
        service.call("CreateKey", **members)


def test_the_key_is_in_the_key_store_that_the_owner_named(
    service: SimulatedService, store: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A compromised key store service could name the domain's own HSMs, which the owner cannot disconnect."""

    def in_own_hsms(**members: Any) -> BackingKey:
        return BackingKey(**members | {"store": BUILT_IN_KEY_STORE_ID})

    monkeypatch.setattr("keystead.services.key_stores.server.BackingKey", in_own_hsms)
    with pytest.raises(FormatError, match="different key store"):
        service.create(origin="AWS_CLOUDHSM", custom_key_store_id=store)


def test_the_origin_must_fit_the_key_store(service: SimulatedService, stores: SimulatedKeyStores, store: str) -> None:
    """Otherwise CreateKey is refused."""
    with expect_service_error("ValidationException", "Origin must be AWS_CLOUDHSM for a key in this key store."):
        service.create(origin="EXTERNAL_KEY_STORE", custom_key_store_id=store, xks_key_id="payments")
    assert not stores.backing.keys


def test_a_key_is_unavailable_while_its_key_store_is_disconnected(
    service: SimulatedService, stores: SimulatedKeyStores, store: str, key: KeyId
) -> None:
    """It can be described, disabled and deleted, but not used. Dry runs report that as well."""
    ciphertext = service.encrypt(key)
    with expect_service_error("DryRunOperationException"):
        service.encrypt(key, dry_run=True)
    disconnect(service, store)
    told = service.call("DescribeKey", key_id=key).key_metadata
    assert (told.key_state, told.enabled) == ("Unavailable", False)
    with expect_service_error("KMSInvalidStateException", f"{told.arn} is unavailable."):
        service.decrypt(ciphertext)
    with expect_service_error("KMSInvalidStateException", f"{told.arn} is unavailable."):
        service.encrypt(key, dry_run=True)
    with expect_service_error("KMSInvalidStateException", f"{told.arn} is unavailable."):
        service.call("GenerateDataKey", key_id=key, key_spec="AES_256", dry_run=True)
    service.call("ScheduleKeyDeletion", key_id=key)
    assert service.call("DescribeKey", key_id=key).key_metadata.key_state == "PendingDeletion"
    service.call("CancelKeyDeletion", key_id=key)
    service.call("EnableKey", key_id=key)
    service.call("ConnectCustomKeyStore", custom_key_store_id=store)
    stores.settle()
    assert service.call("DescribeKey", key_id=key).key_metadata.key_state == "Enabled"
    assert service.decrypt(ciphertext) == SECRET


def test_a_key_whose_key_store_is_gone_is_unavailable(
    service: SimulatedService, stores: SimulatedKeyStores, store: str, key: KeyId
) -> None:
    """The key behaves as if its key store were disconnected."""
    stores.register.remove(stores.register.stores[store])
    told = service.call("DescribeKey", key_id=key).key_metadata
    assert told.key_state == "Unavailable"
    with expect_service_error("KMSInvalidStateException", f"{told.arn} is unavailable."):
        service.encrypt(key)


def test_keys_are_unavailable_without_configured_hsms(
    service: SimulatedService, stores: SimulatedKeyStores, key: KeyId
) -> None:
    """The error tells the owner what is missing."""
    del stores.backings[CLOUDHSM_STORE_TYPE]
    with expect_service_error("KMSInvalidStateException", KeyStoreFailure.NO_TOKEN.value.message):
        service.encrypt(key)


def test_keys_are_unavailable_without_a_key_store_service(service: SimulatedService, key: KeyId) -> None:
    """Other operations on them still work."""
    ciphertext = service.encrypt(key)
    service.key_stores = UnconfiguredKeyStoreClient()
    told = service.call("DescribeKey", key_id=key).key_metadata
    assert told.key_state == "Unavailable"
    with expect_service_error("KMSInvalidStateException", f"{told.arn} is unavailable."):
        service.encrypt(key)
    with expect_service_error("KMSInvalidStateException", f"{told.arn} is unavailable."):
        service.decrypt(ciphertext)
    assert service.call("DescribeCustomKeyStores").custom_key_stores == []


def test_keys_can_be_deleted_without_a_key_store_service(service: SimulatedService, key: KeyId) -> None:
    """Deletion can be scheduled and cancelled, and keys can be shredded."""
    service.call("ScheduleKeyDeletion", key_id=key)
    service.key_stores = UnconfiguredKeyStoreClient()
    service.call("CancelKeyDeletion", key_id=key)
    service.call("ScheduleKeyDeletion", key_id=key)
    service.call("Keystead.ShredKey", key_id=key)
    assert service.read_key_metadata(key).shredded


def test_a_disabled_key_in_a_disconnected_key_store_is_unavailable(
    service: SimulatedService, store: str, key: KeyId
) -> None:
    """Grants can still be created. When the key store is connected again, the key is disabled."""
    arn = service.read_key_metadata(key).arn
    service.call("DisableKey", key_id=key)
    disconnect(service, store)
    with expect_service_error("KMSInvalidStateException", f"{arn} is unavailable."):
        service.encrypt(key)
    grantee = f"arn:aws:iam::{OTHER_ACCOUNT}:root"
    service.call("CreateGrant", key_id=key, grantee_principal=grantee, operations=["Encrypt"])
    service.call("ConnectCustomKeyStore", custom_key_store_id=store)
    with expect_service_error("DisabledException", f"{arn} is disabled."):
        service.encrypt(key)


@pytest.mark.parametrize(
    ("operation", "members"),
    [
        ("EnableKeyRotation", {}),
        ("DisableKeyRotation", {}),
        ("GetKeyRotationStatus", {}),
        ("ListKeyRotations", {}),
        ("RotateKeyOnDemand", {}),
        ("GenerateDataKeyPair", {"key_pair_spec": "ECC_NIST_P256"}),
        ("GenerateDataKeyPairWithoutPlaintext", {"key_pair_spec": "ECC_NIST_P256"}),
    ],
)
def test_unsupported_operations_on_key_store_keys_are_refused(
    service: SimulatedService, key: KeyId, operation: str, members: dict[str, Any]
) -> None:
    """These operations are rotation and the generation of data key pairs."""
    message = f"{service.read_key_metadata(key).arn} origin is AWS_CLOUDHSM which is not valid for this operation."
    with expect_service_error("UnsupportedOperationException", message):
        service.call(operation, key_id=key, **members)


def test_random_bytes_do_not_depend_on_the_key_store_alone(service: SimulatedService, store: str) -> None:
    """The key store returns zeros, and the result is still random and has the requested length."""
    first, second = (
        bytes(service.call("GenerateRandom", number_of_bytes=32, custom_key_store_id=store).plaintext) for _ in range(2)
    )
    assert len({first, second, bytes(32)}) == 3
    with expect_service_error("CustomKeyStoreNotFoundException"):
        service.call("GenerateRandom", OTHER_ACCOUNT, number_of_bytes=32, custom_key_store_id=store)
    disconnect(service, store)
    with expect_service_error("CustomKeyStoreInvalidStateException"):
        service.call("GenerateRandom", number_of_bytes=32, custom_key_store_id=store)


@pytest.mark.parametrize("drawn", [31, 33])
def test_too_few_random_bytes_from_a_key_store_are_refused(
    service: SimulatedService, stores: SimulatedKeyStores, store: str, drawn: int
) -> None:
    """Otherwise the module alone would determine some of them."""
    stores.backing.drawn = drawn
    with pytest.raises(FormatError):
        service.call("GenerateRandom", number_of_bytes=32, custom_key_store_id=store)


def test_a_key_store_with_keys_cannot_be_deleted(
    service: SimulatedService, stores: SimulatedKeyStores, store: str, key: KeyId
) -> None:
    """This holds even if the keys were never used, or their deletion was cancelled."""
    disconnect(service, store)
    service.call("ScheduleKeyDeletion", key_id=key, pending_window_in_days=7)
    service.call("CancelKeyDeletion", key_id=key)
    service.clock += 8 * DAY_MS
    stores.reconcile()
    with expect_service_error("CustomKeyStoreHasCMKsException"):
        service.call("DeleteCustomKeyStore", custom_key_store_id=store)
    service.call("Keystead.ShredKey", key_id=key)
    stores.reconcile()
    service.call("DeleteCustomKeyStore", custom_key_store_id=store)
    assert service.call("DescribeCustomKeyStores").custom_key_stores == []


def test_an_external_key_can_be_reused_after_deletion(service: SimulatedService, stores: SimulatedKeyStores) -> None:
    """A late use of the deleted key has no effect."""
    members = make_external_key_parameters(stores)
    first = service.create(**members)
    service.clock += DAY_MS
    stores.reconcile()
    with expect_service_error("XksKeyAlreadyInUseException"):
        service.create(**members)
    record = service.records[first]
    service.call("Keystead.ShredKey", key_id=first)
    service.records[first], ended = record, service.records[first]
    service.encrypt(first)
    service.records[first] = ended
    stores.reconcile()
    assert service.decrypt(service.encrypt(service.create(**members))) == SECRET


def test_deleted_keys_are_released_with_one_write(
    service: SimulatedService, stores: SimulatedKeyStores, store: str, key: KeyId
) -> None:
    """One write covers all key stores, because requests have to wait for each write."""
    members = make_external_key_parameters(stores)
    service.call("Keystead.ShredKey", key_id=key)
    for name in ("one", "two"):
        service.call("Keystead.ShredKey", key_id=service.create(**members | {"xks_key_id": name}))
    disconnect(service, store)
    stores.disk.writes_until_full = 1
    stores.reconcile()
    held = [one.ended for each in stores.register.stores.values() for one in each.keys.values()]
    assert held == [True]


def test_a_failed_creation_releases_its_external_key(
    service: SimulatedService, stores: SimulatedKeyStores, store: str, key: KeyId
) -> None:
    """The release waits until the request must have ended. The key in the HSM is not deleted."""
    members = make_external_key_parameters(stores)
    service.create(**members)
    service.records.clear()
    service.clock += KEY_CREATION_GRACE_PERIOD_MS - 1
    stores.reconcile()
    with expect_service_error("XksKeyAlreadyInUseException"):
        service.create(**members)
    service.clock += 1
    stores.reconcile()
    service.create(**members)
    disconnect(service, store)
    service.call("DeleteCustomKeyStore", custom_key_store_id=store)
    assert key in stores.backing.keys


@pytest.mark.parametrize("restarts", [False, True])
def test_a_recovered_key_keeps_its_key_store_from_being_deleted(
    service: SimulatedService, stores: SimulatedKeyStores, store: str, key: KeyId, *, restarts: bool
) -> None:
    """The database lost the key's record for a while, and nobody has used the key since."""
    lost = service.records.pop(key)
    service.clock += KEY_CREATION_GRACE_PERIOD_MS
    stores.reconcile()
    if restarts:
        stores.start()
    service.records[key] = lost
    stores.reconcile()
    disconnect(service, store)
    with expect_service_error("CustomKeyStoreHasCMKsException"):
        service.call("DeleteCustomKeyStore", custom_key_store_id=store)


def test_the_hsm_key_is_destroyed_with_the_kms_key(
    service: SimulatedService, stores: SimulatedKeyStores, store: str, key: KeyId
) -> None:
    """The service retries, even after a restart, and raises an alarm until the HSM has done it."""
    other = service.create(origin="AWS_CLOUDHSM", custom_key_store_id=store)
    service.call("ScheduleKeyDeletion", key_id=key)
    stores.reconcile()
    assert stores.backing.keys.keys() == {key, other}
    service.call("Keystead.ShredKey", key_id=key)
    stores.backing.failure = KeyStoreFailure.HSM_FAILED
    stores.reconcile()
    assert stores.unfinished == [(key, "The HSM failed to perform the operation.")]
    stores.backing.failure = None
    disconnect(service, store)
    stores.reconcile()
    assert key in stores.backing.keys
    stores.start()
    service.call("ConnectCustomKeyStore", custom_key_store_id=store)
    stores.settle()
    stores.reconcile()
    assert stores.backing.keys.keys() == {other}
    assert service.decrypt(service.encrypt(other)) == SECRET


@pytest.mark.parametrize(
    ("failure", "codes"),
    [
        (KeyStoreFailure.HSM_UNAVAILABLE, ("DependencyTimeoutException", "DependencyTimeoutException")),
        (KeyStoreFailure.WRONG_PASSWORD, ("KMSInvalidStateException", "CustomKeyStoreInvalidStateException")),
    ],
)
def test_errors_tell_clients_whether_to_retry(
    service: SimulatedService,
    stores: SimulatedKeyStores,
    store: str,
    key: KeyId,
    failure: KeyStoreFailure,
    codes: tuple[str, str],
) -> None:
    """SDKs retry timeouts, and no other error of a key store."""
    stores.backing.failure = failure
    with expect_service_error(codes[0], failure.value.message):
        service.encrypt(key)
    with expect_service_error(codes[1], failure.value.message):
        service.create(origin="AWS_CLOUDHSM", custom_key_store_id=store)


def test_all_keys_are_reconciled_in_turn(
    service: SimulatedService, stores: SimulatedKeyStores, store: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Every key gets its turn, even if each request covers only a few keys."""
    monkeypatch.setattr(reconciliation, "PAGE_SIZE", 1)
    living, *ending = (service.create(origin="AWS_CLOUDHSM", custom_key_store_id=store) for _ in range(3))
    for key in ending:
        service.call("Keystead.ShredKey", key_id=key)
    for _ in range(3):
        stores.reconcile()
    assert stores.backing.keys.keys() == {living}


def test_a_key_store_can_be_deleted_during_reconciliation(
    service: SimulatedService, stores: SimulatedKeyStores, key: KeyId, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Neither waits for the other."""

    async def deleted_meanwhile(store: KeyStore, _key: str) -> None:
        stores.register.remove(store)

    monkeypatch.setattr(stores.backing, "destroy", deleted_meanwhile)
    service.call("Keystead.ShredKey", key_id=key)
    stores.reconcile()
    assert (stores.register.stores, stores.unfinished) == ({}, [])


def test_a_key_created_late_is_registered_on_first_use(
    service: SimulatedService, stores: SimulatedKeyStores, store: str, key: KeyId
) -> None:
    """An earlier reconciliation had reported that the key does not exist."""
    written = dict(service.records)
    service.records.clear()
    service.clock += KEY_CREATION_GRACE_PERIOD_MS
    stores.reconcile()
    service.records |= written
    service.encrypt(key)
    disconnect(service, store)
    with expect_service_error("CustomKeyStoreHasCMKsException"):
        service.call("DeleteCustomKeyStore", custom_key_store_id=store)


def test_each_key_store_has_a_request_quota(
    service: SimulatedService, stores: SimulatedKeyStores, store: str, key: KeyId
) -> None:
    """Operations on keys and requests for random bytes share the quota. Refused requests do not count."""
    other = service.create(**make_external_key_parameters(stores))
    stores.rate = 3
    stores.start()
    ciphertext = service.encrypt(key)
    assert service.decrypt(ciphertext) == SECRET
    service.call("GenerateRandom", number_of_bytes=1, custom_key_store_id=store)
    for _ in range(2):
        with expect_service_error("ThrottlingException"):
            service.decrypt(ciphertext)
        with expect_service_error("ThrottlingException"):
            service.call("GenerateRandom", number_of_bytes=1, custom_key_store_id=store)
    with pytest.raises(ServiceError, match=r"quota CustomKeyStore allows 3 per second.* in keystead\.toml"):
        service.decrypt(ciphertext)
    service.encrypt(other)
    service.clock += 334
    assert service.decrypt(ciphertext) == SECRET


def test_no_key_store_request_is_sent_for_unauthorized_callers(
    service: SimulatedService, stores: SimulatedKeyStores, key: KeyId
) -> None:
    """The module authorizes the request first."""
    service.authorizer.denied = {"kms:Encrypt", "kms:CreateCustomKeyStore"}
    stores.carried.clear()
    with expect_service_error("AccessDeniedException"):
        service.encrypt(key)
    with expect_service_error("AccessDeniedException"):
        service.call("CreateCustomKeyStore", **HSM_STORE_PARAMETERS)
    assert stores.carried == []


def _corrupt_signature(answer: bytes) -> bytes:
    return answer[:-1] + bytes((answer[-1] ^ 1,))


def _sign_as_another_service(answer: bytes) -> bytes:
    return sign_response(KeyStoreResponse(request=answer[2:-64]), make_person("stranger").key.sign_ed25519)


FORGED_RESPONSE_CASES = {
    "a changed signature": (_corrupt_signature, SignatureError),
    "another service": (_sign_as_another_service, SignatureError),
}


@pytest.mark.parametrize(("tamper", "refusal"), FORGED_RESPONSE_CASES.values(), ids=FORGED_RESPONSE_CASES)
def test_a_front_end_cannot_forge_key_store_responses(
    service: SimulatedService, stores: SimulatedKeyStores, key: KeyId, tamper: Any, refusal: type[Refusal]
) -> None:
    """The key store service must have signed them."""
    stores.tamper = tamper
    with pytest.raises(refusal):
        service.encrypt(key)


def test_a_key_store_response_cannot_be_replayed(
    service: SimulatedService, stores: SimulatedKeyStores, key: KeyId
) -> None:
    """Disconnecting a key store therefore takes effect."""
    ciphertext = service.encrypt(key)
    recorded: list[bytes] = []

    def recording(answer: bytes) -> bytes:
        recorded.append(answer)
        return answer

    stores.tamper = recording
    service.decrypt(ciphertext)
    stores.tamper = lambda _: recorded[0]
    with pytest.raises(ProofReplayed):
        service.decrypt(ciphertext)


def test_a_key_store_request_cannot_be_replayed(
    service: SimulatedService, stores: SimulatedKeyStores, store: str
) -> None:
    """The replay also fails after a restart."""
    carry, kept = service.carry, b""

    def keeping(request: bytes) -> bytes:
        nonlocal kept
        kept = request
        return carry(request)

    service.carry = keeping
    disconnect(service, store)
    for _ in range(2):
        with pytest.raises(ProofReplayed):
            carry(kept)
        stores.start()


def test_requests_of_former_members_are_refused(
    service: SimulatedService, stores: SimulatedKeyStores, key: KeyId
) -> None:
    """Both the key store service and other modules refuse them."""
    members = service.domain.members
    carry = service.carry

    def late(request: bytes) -> bytes:
        service.domain = structs.replace(service.domain, members=())
        try:
            return carry(request)
        finally:
            service.domain = structs.replace(service.domain, members=members)

    service.carry = late
    with pytest.raises(NotAMember):
        service.encrypt(key)


def test_a_repository_cannot_remove_the_outer_layer(service: SimulatedService, key: KeyId) -> None:
    """The key metadata determines the key store."""
    plain = service.create()

    def swapped(_: tuple[KeyRecord, ...]) -> tuple[KeyRecord, ...]:
        return (service.records[plain],)

    ciphertext = service.encrypt(key)
    service.tamper = swapped
    with pytest.raises(Refusal):
        service.decrypt(ciphertext)


def test_the_key_stores_survive_a_restart(service: SimulatedService, stores: SimulatedKeyStores, key: KeyId) -> None:
    """They keep their state and keys. A connection attempt that the restart interrupted counts as failed."""
    ciphertext = service.encrypt(key)
    stores.backing.gate = asyncio.Event()
    other = stores.create(**(HSM_STORE_PARAMETERS | OTHER_HSM))
    stores.start()
    assert service.decrypt(ciphertext) == SECRET
    (told,) = service.call("DescribeCustomKeyStores", custom_key_store_id=other).custom_key_stores
    assert (told.connection_state, told.connection_error_code) == ("FAILED", "INTERNAL_ERROR")
    assert b"sesame-9" not in b"".join(stores.disk.snapshot().values())


OTHER_HSM = {
    "custom_key_store_name": "other",
    "cloud_hsm_cluster_id": "cluster-z2b3c4d5e6f",
    "trust_anchor_certificate": "another",
}


def test_the_key_store_service_refuses_a_request_that_no_module_signed(service, stores, key) -> None:
    forged = sign_request(stores.carried[-1], make_person("stranger").key.sign_ed25519)
    with pytest.raises(SignatureError):
        stores.loop.run_until_complete(stores.handler.handle_request(forged))
