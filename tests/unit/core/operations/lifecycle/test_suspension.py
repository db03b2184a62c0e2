"""Suspended keys, which are unusable until the owner provides a private key."""

from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicNumbers
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_der_public_key
from msgspec.structs import replace

from keystead.core.domain.state import DroppedDomainKey, SealingKeyStatus
from keystead.core.protocols.aws_json.extension import (
    DESCRIBE_SUSPENSION_OPERATION,
    PUT_SHREDDING_RULE_OPERATION,
    REINSTATE_KEY_OPERATION,
    SHRED_KEY_OPERATION,
    SUSPEND_KEY_OPERATION,
)
from keystead.errors import RecordError
from keystead.identifiers import KeyId
from keystead.primitives.digest import sha256
from keystead.primitives.private_keys import PrivateKey
from tests.simulators.fixed_rsa_keys import load_fixed_private_key, load_fixed_public_key
from tests.simulators.operations import (
    ACCOUNT,
    OTHER_ACCOUNT,
    REGION,
    START_TIME_MS,
    SimulatedService,
    expect_service_error,
)

INVALID_PRIVATE_KEY_MESSAGE = "not a private key of the expected key spec in PKCS #8 format"


@pytest.fixture
def service() -> SimulatedService:
    """A simulated service."""
    return SimulatedService()


@pytest.fixture
def key_id(service: SimulatedService) -> KeyId:
    """A key with two versions."""
    key_id = service.create()
    service.call("RotateKeyOnDemand", key_id=key_id)
    return key_id


def suspend(service: SimulatedService, key_id: str) -> Any:
    """Suspend a key to Alice's public key."""
    return service.call(SUSPEND_KEY_OPERATION, key_id=key_id, public_key=load_fixed_public_key())


def reinstate(service: SimulatedService, key_id: str, owner: str = "alice") -> Any:
    """Reinstate a key with a private key."""
    return service.call(REINSTATE_KEY_OPERATION, key_id=key_id, private_key=load_fixed_private_key(owner))


def test_the_private_key_reinstates_a_suspended_key(service: SimulatedService) -> None:
    """Ciphertexts of all versions decrypt again."""
    key_id = service.create()
    ciphertexts = [service.encrypt(key_id)]
    service.call("RotateKeyOnDemand", key_id=key_id)
    ciphertexts.append(service.encrypt(key_id))
    answer = suspend(service, key_id)
    arn = f"arn:aws:kms:{REGION}:{ACCOUNT}:key/{key_id}"
    assert (answer.key_id, answer.suspension_status, answer.suspended_date) == (
        arn,
        "SUSPEND_PENDING",
        START_TIME_MS / 1000,
    )
    for ciphertext in ciphertexts:
        with expect_service_error("DisabledException", f"{arn} is disabled."):
            service.decrypt(ciphertext)
    assert reinstate(service, key_id).key_state == "Enabled"
    assert [service.decrypt(ciphertext) for ciphertext in ciphertexts] == [b"attack at dawn"] * 2
    assert service.authorizer.permissions.count(("keystead:SuspendKey", arn)) == 1
    assert service.authorizer.permissions.count(("keystead:ReinstateKey", arn)) == 1


REQUESTS_BY_OPERATION: dict[str, dict[str, Any]] = {
    "CreateGrant": {"grantee_principal": f"arn:aws:iam::{ACCOUNT}:root", "operations": ["Encrypt"]},
    "EnableKeyRotation": {},
    "Encrypt": {"plaintext": b"x"},
    "GenerateDataKey": {"key_spec": "AES_256"},
    "RotateKeyOnDemand": {},
}


@pytest.mark.parametrize("operation", REQUESTS_BY_OPERATION)
def test_a_suspended_key_cannot_be_used(service: SimulatedService, key_id: KeyId, operation: str) -> None:
    """It counts as disabled."""
    suspend(service, key_id)
    with expect_service_error("DisabledException"):
        service.call(operation, key_id=key_id, **REQUESTS_BY_OPERATION[operation])
    assert service.call("DescribeKey", key_id=key_id).key_metadata.key_state == "Disabled"


def test_enable_key_does_not_reinstate_a_key(service: SimulatedService, key_id: KeyId) -> None:
    """The error says why. DisableKey works and stays in effect after reinstatement."""
    suspend(service, key_id)
    with expect_service_error("KMSInvalidStateException", f"{service.read_key_metadata(key_id).arn} is suspended."):
        service.call("EnableKey", key_id=key_id)
    service.call("DisableKey", key_id=key_id)
    assert reinstate(service, key_id).key_state == "Disabled"
    service.call("EnableKey", key_id=key_id)
    service.encrypt(key_id)


@pytest.mark.parametrize(
    ("private", "what"),
    [
        (load_fixed_private_key("bob"), "not the private key of the owner who suspended the KMS key"),
        (load_fixed_private_key("alice", "RSA_4096"), "a private key of a different key spec"),
        (load_fixed_private_key()[:-1], "not a private key"),
        (b"-----BEGIN PRIVATE KEY-----", INVALID_PRIVATE_KEY_MESSAGE),
        (b"\x30\x82\xff\xff" + bytes(100), INVALID_PRIVATE_KEY_MESSAGE),
    ],
    ids=["bob's", "a longer one", "cut off", "not DER", "hostile"],
)
def test_a_wrong_private_key_is_refused(service: SimulatedService, key_id: KeyId, private: bytes, what: str) -> None:
    """The error distinguishes a wrong key from an unsupported format, so that owners do not discard the right one."""
    suspend(service, key_id)
    before = service.records[key_id]
    with expect_service_error("ValidationException", f"1 validation error detected: PrivateKey is {what}"):
        service.call(REINSTATE_KEY_OPERATION, key_id=key_id, private_key=private)
    assert service.records[key_id] == before


def _encode_spki(key: Any) -> bytes:
    written: bytes = key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return written


MODULUS = load_der_public_key(load_fixed_public_key()).public_numbers().n  # type: ignore[union-attr]


@pytest.mark.parametrize(
    "public",
    [
        load_fixed_public_key("alice", "RSA_2048"),
        _encode_spki(ec.generate_private_key(ec.SECP256R1()).public_key()),
        _encode_spki(RSAPublicNumbers(3, MODULUS).public_key()),
        load_fixed_private_key(),
        b"x",
    ],
    ids=["too short", "an elliptic curve", "another exponent", "the private key", "none"],
)
def test_invalid_public_keys_are_refused(service: SimulatedService, key_id: KeyId, public: bytes) -> None:
    """No private key could reinstate the key."""
    with expect_service_error("ValidationException"):
        service.call(SUSPEND_KEY_OPERATION, key_id=key_id, public_key=public)
    service.encrypt(key_id)


def test_the_owner_can_decrypt_the_lock_locally(service: SimulatedService, key_id: KeyId) -> None:
    """The private key then never leaves the owner. The decrypted lock works for this suspension only."""
    suspend(service, key_id)
    lock = bytes(service.call(DESCRIBE_SUSPENSION_OPERATION, key_id=key_id).lock)
    lock_key = bytes(PrivateKey("RSA_3072", load_fixed_private_key()).decrypt("RSAES_OAEP_SHA_256", lock))
    for members in ({}, {"lock_key": lock_key, "private_key": load_fixed_private_key()}):
        with expect_service_error(
            "ValidationException",
            "1 validation error detected: Specify either PrivateKey or LockKey (the decrypted Lock field), "
            "but not both",
        ):
            service.call(REINSTATE_KEY_OPERATION, key_id=key_id, **members)
    with expect_service_error(
        "ValidationException",
        "1 validation error detected: LockKey is incorrect. "
        "It must be the Lock field of the DescribeSuspension response, decrypted with your private key",
    ):
        service.call(REINSTATE_KEY_OPERATION, key_id=key_id, lock_key=bytes(32))
    assert service.call(REINSTATE_KEY_OPERATION, key_id=key_id, lock_key=lock_key).key_state == "Enabled"
    suspend(service, key_id)
    with expect_service_error("ValidationException"):
        service.call(REINSTATE_KEY_OPERATION, key_id=key_id, lock_key=lock_key)


def test_a_suspended_key_cannot_be_suspended_to_another_owner(service: SimulatedService, key_id: KeyId) -> None:
    """A key that is not suspended cannot be reinstated."""
    with expect_service_error("KMSInvalidStateException", f"{service.read_key_metadata(key_id).arn} is not suspended."):
        reinstate(service, key_id)
    suspend(service, key_id)
    with expect_service_error("KMSInvalidStateException", f"{service.read_key_metadata(key_id).arn} is suspended."):
        service.call(SUSPEND_KEY_OPERATION, key_id=key_id, public_key=load_fixed_public_key("bob"))
    reinstate(service, key_id)
    suspend(service, key_id)


def test_suspending_twice_returns_the_same_response(service: SimulatedService, key_id: KeyId) -> None:
    """Clients retry if they lose the response. The lock stays the same."""
    first, lock = suspend(service, key_id), service.read_key_metadata(key_id).suspended
    service.clock += 1000
    assert suspend(service, key_id) == first
    assert service.read_key_metadata(key_id).suspended == lock
    assert reinstate(service, key_id).key_state == "Enabled"


@pytest.mark.parametrize("members", [{"origin": "EXTERNAL"}, {"multi_region": True}], ids=["imported", "multi-Region"])
def test_keys_with_copies_elsewhere_cannot_be_suspended(service: SimulatedService, members: dict[str, Any]) -> None:
    """Their material would remain usable."""
    key_id = service.create(**members)
    with expect_service_error("UnsupportedOperationException"):
        suspend(service, key_id)


def test_keys_with_an_inactivity_shredding_rule_cannot_be_suspended(service: SimulatedService, key_id: KeyId) -> None:
    """They would be shredded before the owner returns. Rules by age are allowed."""
    service.call(PUT_SHREDDING_RULE_OPERATION, key_id=key_id, unused_in_days=400)
    with expect_service_error(
        "KMSInvalidStateException",
        f"{service.read_key_metadata(key_id).arn} has a rule that shreds it when unused. "
        "Delete the shredding rule before you suspend the key.",
    ):
        suspend(service, key_id)
    service.call(PUT_SHREDDING_RULE_OPERATION, key_id=key_id, age_in_days=400)
    suspend(service, key_id)
    with expect_service_error("KMSInvalidStateException", f"{service.read_key_metadata(key_id).arn} is suspended."):
        service.call(PUT_SHREDDING_RULE_OPERATION, key_id=key_id, unused_in_days=400)


def test_suspending_and_reinstating_need_permissions(service: SimulatedService, key_id: KeyId) -> None:
    """Each has its own, and neither works across accounts."""
    arn = service.read_key_metadata(key_id).arn
    service.authorizer.denied = {"keystead:SuspendKey"}
    with expect_service_error("AccessDeniedException"):
        suspend(service, key_id)
    service.authorizer.denied = {"keystead:ReinstateKey"}
    with expect_service_error("AccessDeniedException"):
        service.call(SUSPEND_KEY_OPERATION, OTHER_ACCOUNT, key_id=arn, public_key=load_fixed_public_key())
    suspend(service, key_id)
    with expect_service_error("AccessDeniedException"):
        reinstate(service, key_id)
    service.authorizer.denied = set()
    assert reinstate(service, key_id).key_state == "Enabled"


def test_policies_can_test_the_public_key(service: SimulatedService, key_id: KeyId) -> None:
    """By its SHA-256."""
    suspend(service, key_id)
    assert (
        service.authorizer.get_condition_values()["keystead:publickeydigest"] == sha256(load_fixed_public_key()).hex()
    )


def test_a_suspended_key_can_be_deleted_and_shredded(service: SimulatedService, key_id: KeyId) -> None:
    """It cannot be reinstated while deletion is pending."""
    suspend(service, key_id)
    service.call("ScheduleKeyDeletion", key_id=key_id)
    with expect_service_error("KMSInvalidStateException"):
        reinstate(service, key_id)
    service.call("CancelKeyDeletion", key_id=key_id)
    assert reinstate(service, key_id).key_state == "Disabled"
    suspend(service, key_id)
    service.call(SHRED_KEY_OPERATION, key_id=key_id)
    with expect_service_error("NotFoundException"):
        reinstate(service, key_id)


@pytest.mark.parametrize(
    ("fate", "status"),
    [(SealingKeyStatus.RENEWED, "SUSPEND_COMPLETE"), (SealingKeyStatus.OUTSTANDING, "SUSPEND_PENDING")],
)
def test_describe_suspension_reports_usable_copies(
    service: SimulatedService, key_id: KeyId, fate: SealingKeyStatus, status: str
) -> None:
    """Older copies may decrypt as long as their domain key exists."""

    def described() -> Any:
        return service.call(DESCRIBE_SUSPENSION_OPERATION, key_id=key_id)

    none = described()
    assert (none.suspension_status, none.awaited_domain_keys, none.holders) == ("NONE", [], [])
    assert (none.suspended_date, none.public_key_digest, none.key_state) == (None, None, "Enabled")
    suspend(service, key_id)
    pending = described()
    (entry,), (holder,) = service.domain.domain_keys, service.domain.holders
    assert (pending.suspension_status, pending.awaited_domain_keys) == ("SUSPEND_PENDING", [entry.id.hex()])
    assert pending.public_key_digest == sha256(load_fixed_public_key()).hex()
    assert [one.fate for one in pending.holders] == ["HOLDS"]
    service.domain = replace(
        service.domain,
        version=4,
        domain_keys=(),
        dropped=(DroppedDomainKey(entry.id, entry.added_version, 4),),
        holders=(replace(holder, fate=fate, until=4),),
    )
    after = described()
    assert (after.suspension_status, after.awaited_domain_keys, after.domain_version) == (status, [], 4)
    assert [one.fate for one in after.holders] == [fate.name]


def test_all_key_versions_must_be_suspended(service: SimulatedService, key_id: KeyId) -> None:
    """If a front end omits a token, the request fails."""
    record = service.records[key_id]
    service.tamper = lambda records: (type(record)(record.head, {2: record.tokens[2]}, record.attachments),)
    with pytest.raises(RecordError):
        suspend(service, key_id)
    assert service.read_key_metadata(key_id).suspended is None
