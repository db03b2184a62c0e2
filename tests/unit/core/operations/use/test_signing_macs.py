"""GenerateMac and VerifyMac."""

import hashlib
import hmac
from typing import Any

import pytest

from keystead.identifiers import KeyId
from tests.simulators.operations import SimulatedService, expect_service_error

HMAC_SIZES_BITS = (224, 256, 384, 512)
MESSAGE = b"pay 100 to Alice"


@pytest.fixture
def service() -> SimulatedService:
    """A service without keys."""
    return SimulatedService()


def create_hmac_key(service: SimulatedService, bits: int = 256) -> KeyId:
    """Create an HMAC key."""
    return service.create(key_spec=f"HMAC_{bits}", key_usage="GENERATE_VERIFY_MAC")


@pytest.mark.parametrize("bits", HMAC_SIZES_BITS)
def test_macs_follow_fips_198(service: SimulatedService, bits: int) -> None:
    """The material is as long as the digest, and VerifyMac accepts the MAC."""
    key_id = create_hmac_key(service, bits)
    members: dict[str, Any] = {"key_id": key_id, "message": MESSAGE, "mac_algorithm": f"HMAC_SHA_{bits}"}
    answer = service.call("GenerateMac", **members)
    material = service.vault.materials[-1]
    assert len(material) == bits // 8
    assert answer.list_present_members() == ("mac", "mac_algorithm", "key_id")
    assert answer.mac == hmac.digest(material, MESSAGE, hashlib.new(f"sha{bits}").name)
    assert answer.key_id == service.read_key_metadata(key_id).arn
    verified = service.call("VerifyMac", mac=answer.mac, **members)
    assert verified.list_present_members() == ("key_id", "mac_valid", "mac_algorithm")
    assert verified.mac_valid is True


@pytest.mark.parametrize("change", ["message", "first byte", "last byte", "shorter", "longer", "another key's"])
def test_wrong_macs_raise_an_error_without_a_message(service: SimulatedService, change: str) -> None:
    """Whatever the difference."""
    members: dict[str, Any] = {"key_id": create_hmac_key(service), "message": MESSAGE, "mac_algorithm": "HMAC_SHA_256"}
    mac = bytes(service.call("GenerateMac", **members).mac)
    other = bytes(service.call("GenerateMac", **members | {"key_id": create_hmac_key(service)}).mac)
    key_change = {
        "message": mac,
        "first byte": bytes((mac[0] ^ 1,)) + mac[1:],
        "last byte": mac[:-1] + bytes((mac[-1] ^ 1,)),
        "shorter": mac[:-1],
        "longer": mac + b"\x00",
        "another key's": other,
    }[change]
    if change == "message":
        members["message"] = MESSAGE + b"0"
    with expect_service_error("KMSInvalidMacException", None):
        service.call("VerifyMac", mac=key_change, **members)


@pytest.mark.parametrize("operation", ["GenerateMac", "VerifyMac"])
def test_wrong_keys_and_algorithms_are_refused(service: SimulatedService, operation: str) -> None:
    """The key usage is checked first."""
    symmetric, key_id = service.create(), create_hmac_key(service, 224)
    members: dict[str, Any] = {"message": MESSAGE} | ({"mac": b"x"} if operation == "VerifyMac" else {})
    usage = (
        f"{service.read_key_metadata(symmetric).arn} key usage is ENCRYPT_DECRYPT which is not valid for {operation}."
    )
    with expect_service_error("InvalidKeyUsageException", usage):
        service.call(operation, key_id=symmetric, mac_algorithm="HMAC_SHA_256", **members)
    with expect_service_error(
        "InvalidKeyUsageException", "Algorithm HMAC_SHA_256 is incompatible with key spec HMAC_224."
    ):
        service.call(operation, key_id=key_id, mac_algorithm="HMAC_SHA_256", **members)


def test_policies_can_test_the_mac_algorithm(service: SimulatedService) -> None:
    """With the condition key of AWS KMS."""
    key_id = create_hmac_key(service)
    service.call("GenerateMac", key_id=key_id, message=MESSAGE, mac_algorithm="HMAC_SHA_256")
    values = service.authorizer.get_condition_values()
    assert values["kms:macalgorithm"] == "HMAC_SHA_256"
    assert (values["kms:keyspec"], values["kms:keyusage"]) == ("HMAC_256", "GENERATE_VERIFY_MAC")


def test_hmac_keys_have_no_public_key_and_do_not_rotate(service: SimulatedService) -> None:
    """Their metadata lists the MAC algorithm."""
    key_id = create_hmac_key(service, 512)
    told = service.call("DescribeKey", key_id=key_id).key_metadata
    assert told.mac_algorithms == ["HMAC_SHA_512"]
    assert (told.key_spec, told.customer_master_key_spec) == ("HMAC_512", "HMAC_512")
    assert told.encryption_algorithms is told.signing_algorithms is told.current_key_material_id is None
    with expect_service_error("UnsupportedOperationException"):
        service.call("GetPublicKey", key_id=key_id)
    for operation in ("RotateKeyOnDemand", "ListKeyRotations"):
        with expect_service_error("UnsupportedOperationException", None):
            service.call(operation, key_id=key_id)
    assert service.call("GetKeyRotationStatus", key_id=key_id).key_rotation_enabled is False
