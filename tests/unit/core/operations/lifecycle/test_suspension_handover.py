"""Keys that are handed over: their owner takes the sealed key, and the service keeps what opens it."""

from typing import Any

import pytest
from msgspec.structs import replace

from keystead.core.domain.state import DroppedDomainKey
from keystead.core.protocols.aws_json.extension import (
    CONFIRM_HANDOVER_OPERATION,
    DESCRIBE_SUSPENSION_OPERATION,
    END_KEY_MATERIAL_OPERATION,
    HAND_OVER_KEY_OPERATION,
    LIST_KEY_MATERIALS_OPERATION,
    REINSTATE_KEY_OPERATION,
    SUSPEND_KEY_OPERATION,
)
from keystead.identifiers import KeyId
from keystead.primitives.digest import sha256
from tests.simulators.fixed_rsa_keys import load_fixed_private_key, load_fixed_public_key
from tests.simulators.operations import SimulatedService, expect_service_error


class Owner:
    """The owner of a key with two versions and a ciphertext of each."""

    def __init__(self) -> None:
        self.service = SimulatedService()
        self.key: KeyId = self.service.create()
        self.sealed = [self.service.encrypt(self.key)]
        self.service.call("RotateKeyOnDemand", key_id=self.key)
        self.sealed.append(self.service.encrypt(self.key))

    def call(self, name: str, **members: Any) -> Any:
        """Send a request about the key."""
        return self.service.call(name, key_id=self.key, **members)

    def confirm(self, sealed_key: bytes) -> Any:
        """Confirm that the sealed key is stored."""
        return self.call(CONFIRM_HANDOVER_OPERATION, sealed_key_digest=sha256(sealed_key).hex())


@pytest.fixture
def owner() -> Owner:
    """An owner whose key is in use."""
    return Owner()


@pytest.mark.parametrize("is_confirmed", [False, True])
def test_the_sealed_key_reinstates_the_key(owner: Owner, *, is_confirmed: bool) -> None:
    """With all versions. Meanwhile, nobody can use it."""
    sealed_key = bytes(owner.call(HAND_OVER_KEY_OPERATION).sealed_key)
    if is_confirmed:
        owner.confirm(sealed_key)
    for ciphertext in owner.sealed:
        with expect_service_error("DisabledException"):
            owner.service.decrypt(ciphertext)
    assert owner.call(REINSTATE_KEY_OPERATION, sealed_key=sealed_key).key_state == "Enabled"
    assert [owner.service.decrypt(ciphertext) for ciphertext in owner.sealed] == [b"attack at dawn"] * 2


def test_a_lost_response_is_repeated_until_the_owner_has_confirmed(owner: Owner) -> None:
    """So no answer contains the only copy. A repeated confirmation changes nothing."""
    first = owner.call(HAND_OVER_KEY_OPERATION)
    assert owner.call(HAND_OVER_KEY_OPERATION) == first
    done = owner.confirm(first.sealed_key)
    assert owner.confirm(first.sealed_key) == done
    with expect_service_error("KMSInvalidStateException"):
        owner.call(HAND_OVER_KEY_OPERATION)


def test_a_repeated_response_omits_material_that_was_destroyed_meanwhile(owner: Owner) -> None:
    """It is as good as the first one, which may be lost: the owner can confirm it, and gets the key back with it."""
    owner.call(HAND_OVER_KEY_OPERATION)
    ended, _ = owner.call(LIST_KEY_MATERIALS_OPERATION).materials
    owner.call(END_KEY_MATERIAL_OPERATION, key_material_id=ended.key_material_id)
    sealed_key = bytes(owner.call(HAND_OVER_KEY_OPERATION).sealed_key)
    owner.confirm(sealed_key)
    owner.call(REINSTATE_KEY_OPERATION, sealed_key=sealed_key)
    assert owner.service.decrypt(owner.sealed[1]) == b"attack at dawn"


def test_only_material_that_the_owner_has_received_is_deleted(owner: Owner) -> None:
    """If a front end altered the answer, the digest does not match, and the service keeps the key."""
    sealed_key = bytes(owner.call(HAND_OVER_KEY_OPERATION).sealed_key)
    with expect_service_error("ValidationException"):
        owner.confirm(sealed_key[:-1] + bytes((sealed_key[-1] ^ 1,)))
    assert owner.call(DESCRIBE_SUSPENSION_OPERATION).is_confirmed is False
    assert bytes(owner.call(HAND_OVER_KEY_OPERATION).sealed_key) == sealed_key


def test_the_status_is_pending_until_nobody_else_has_a_copy(owner: Owner) -> None:
    """The service has one until the owner has confirmed, and backups until their domain keys are dropped."""

    def status() -> tuple[str, bool | None]:
        found = owner.call(DESCRIBE_SUSPENSION_OPERATION)
        assert (found.sealed_key_digest, found.public_key_digest, found.lock) == (sha256(sealed_key).hex(), None, None)
        return found.suspension_status, found.is_confirmed

    sealed_key = bytes(owner.call(HAND_OVER_KEY_OPERATION).sealed_key)
    domain = owner.service.domain
    gone = (DroppedDomainKey(domain.domain_keys[0].id, 1, 2),)
    dropped = replace(domain, version=2, domain_keys=(), dropped=gone, holders=())
    owner.service.domain = dropped
    assert status() == ("SUSPEND_PENDING", False)
    owner.service.domain = domain
    owner.confirm(sealed_key)
    assert status() == ("SUSPEND_PENDING", True)
    owner.service.domain = dropped
    assert status() == ("SUSPEND_COMPLETE", True)


def test_decrypt_never_opens_a_sealed_key(owner: Owner) -> None:
    """Nor any part of it: it is no ciphertext of this or another key."""
    sealed_key = bytes(owner.call(HAND_OVER_KEY_OPERATION).sealed_key)
    owner.call(REINSTATE_KEY_OPERATION, sealed_key=sealed_key)
    for start in (0, sealed_key.index(b"key/")):
        for members in ({}, {"key_id": owner.key}):
            with expect_service_error("InvalidCiphertextException"):
                owner.service.call("Decrypt", ciphertext_blob=sealed_key[start:], **members)


def test_each_kind_of_suspension_has_its_own_secret(owner: Owner) -> None:
    """The error says which one is missing, and that of an earlier suspension does not help."""
    former = bytes(owner.call(HAND_OVER_KEY_OPERATION).sealed_key)
    for members in ({}, {"private_key": load_fixed_private_key()}, {"sealed_key": former + b"x"}):
        with expect_service_error(
            "ValidationException",
            "1 validation error detected: SealedKey must be the sealed key that HandOverKey returned",
        ):
            owner.call(REINSTATE_KEY_OPERATION, **members)
    with expect_service_error("KMSInvalidStateException"):
        owner.call(SUSPEND_KEY_OPERATION, public_key=load_fixed_public_key())
    owner.call(REINSTATE_KEY_OPERATION, sealed_key=former)
    with expect_service_error("KMSInvalidStateException"):
        owner.confirm(former)
    owner.call(SUSPEND_KEY_OPERATION, public_key=load_fixed_public_key())
    with expect_service_error(
        "ValidationException",
        "1 validation error detected: Specify either PrivateKey or LockKey (the decrypted Lock field), but not both",
    ):
        owner.call(REINSTATE_KEY_OPERATION, sealed_key=former)
    for name in (HAND_OVER_KEY_OPERATION, CONFIRM_HANDOVER_OPERATION):
        with expect_service_error("KMSInvalidStateException"):
            owner.confirm(former) if name == CONFIRM_HANDOVER_OPERATION else owner.call(name)


def test_handing_over_needs_the_permission_to_suspend(owner: Owner) -> None:
    """Both steps do."""
    sealed_key = bytes(owner.call(HAND_OVER_KEY_OPERATION).sealed_key)
    owner.service.authorizer.denied = {"keystead:SuspendKey"}
    with expect_service_error("AccessDeniedException"):
        owner.call(HAND_OVER_KEY_OPERATION)
    with expect_service_error("AccessDeniedException"):
        owner.confirm(sealed_key)
