"""GenerateDataKey, GenerateDataKeyWithoutPlaintext and GenerateRandom."""

from typing import Any

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from keystead.core.keys.record import KeyRecord
from keystead.errors import RecordError
from tests.simulators.operations import SimulatedService, expect_service_error

SIZE_OR_SPEC_MESSAGE = "Please specify either number of bytes or key spec."
DATA_KEY_OPERATIONS = ("GenerateDataKey", "GenerateDataKeyWithoutPlaintext")
SIZES = {
    "AES-128": ({"key_spec": "AES_128"}, 16),
    "AES-256": ({"key_spec": "AES_256"}, 32),
    "one byte": ({"number_of_bytes": 1}, 1),
    "1,024 bytes": ({"number_of_bytes": 1024}, 1024),
}


@pytest.fixture
def service() -> SimulatedService:
    """A service without keys."""
    return SimulatedService()


@pytest.mark.parametrize(("members", "size"), SIZES.values(), ids=SIZES)
def test_a_data_key_has_plaintext_and_ciphertext(service: SimulatedService, members: dict[str, Any], size: int) -> None:
    """Both contain the same new key of the requested size."""
    key_id = service.create()
    answer = service.call("GenerateDataKey", key_id=key_id, encryption_context={"a": "1"}, **members)
    assert answer.list_present_members() == ("ciphertext_blob", "plaintext", "key_id", "key_material_id")
    assert len(answer.plaintext) == size
    assert (answer.key_id, answer.key_material_id) == (
        service.read_key_metadata(key_id).arn,
        service.read_key_metadata(key_id).newest_version.material_id.hex(),
    )
    assert service.result is not None
    assert service.result.secrets == (answer.plaintext,)
    assert service.decrypt(answer.ciphertext_blob, encryption_context={"a": "1"}) == answer.plaintext


def test_data_keys_are_not_stored(service: SimulatedService) -> None:
    """The key's record contains neither plaintext nor ciphertext."""
    key_id = service.create()
    answer = service.call("GenerateDataKey", key_id=key_id, key_spec="AES_256")
    record = service.records[key_id]
    rows = (service.vault.decrypt_metadata(record.head), *record.tokens.values(), *record.attachments.values())
    assert not any(form in row for form in (answer.plaintext, answer.ciphertext_blob) for row in rows)


@pytest.mark.parametrize(("members", "size"), SIZES.values(), ids=SIZES)
def test_the_plaintext_can_be_omitted(service: SimulatedService, members: dict[str, Any], size: int) -> None:
    """The response then has only the ciphertext."""
    answer = service.call("GenerateDataKeyWithoutPlaintext", key_id=service.create(), **members)
    assert answer.list_present_members() == ("ciphertext_blob", "key_id", "key_material_id")
    assert len(service.decrypt(answer.ciphertext_blob)) == size


def test_a_data_key_without_plaintext_can_be_decrypted_later(service: SimulatedService) -> None:
    """And then used outside of the service."""
    key = service.call("GenerateDataKeyWithoutPlaintext", key_id=service.create(), key_spec="AES_256").ciphertext_blob
    sealed = AESGCM(service.decrypt(key)).encrypt(bytes(12), b"attack at dawn", None)
    assert AESGCM(service.decrypt(key)).decrypt(bytes(12), sealed, None) == b"attack at dawn"


@pytest.mark.parametrize("operation", DATA_KEY_OPERATIONS)
def test_exactly_one_size_is_required(service: SimulatedService, operation: str) -> None:
    """Either the key spec or the number of bytes."""
    key_id = service.create()
    wrong: tuple[dict[str, Any], ...] = ({}, {"key_spec": "AES_256", "number_of_bytes": 32})
    for members in wrong:
        with expect_service_error("ValidationException", SIZE_OR_SPEC_MESSAGE):
            service.call(operation, key_id=key_id, **members)


@pytest.mark.parametrize("operation", DATA_KEY_OPERATIONS)
def test_a_dry_run_returns_no_data_key(service: SimulatedService, operation: str) -> None:
    """It performs all checks."""
    with expect_service_error("DryRunOperationException"):
        service.call(operation, key_id=service.create(), key_spec="AES_256", dry_run=True)


@pytest.mark.parametrize("size", [1, 1024])
def test_random_bytes_have_the_requested_size(service: SimulatedService, size: int) -> None:
    """They are wiped after the response is encoded."""
    answer = service.call("GenerateRandom", number_of_bytes=size)
    assert answer.list_present_members() == ("plaintext",)
    assert len(answer.plaintext) == size
    assert service.result is not None
    assert service.result.secrets == (answer.plaintext,)


def test_random_bytes_need_a_size_and_an_existing_key_store(service: SimulatedService) -> None:
    """There are no custom key stores in this service."""
    with expect_service_error("ValidationException", "NumberOfBytes is required."):
        service.call("GenerateRandom")
    with expect_service_error("CustomKeyStoreNotFoundException"):
        service.call("GenerateRandom", number_of_bytes=1, custom_key_store_id="cks-1")


@pytest.mark.parametrize("operation", DATA_KEY_OPERATIONS)
def test_a_data_key_that_cannot_be_encrypted_is_wiped(
    service: SimulatedService, operation: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Such as with a record without the newest key token."""
    made: list[bytearray] = []
    generate = service.vault.generate_random

    def remembering(size: int) -> bytearray:
        made.append(generate(size))
        return made[-1]

    monkeypatch.setattr(service.vault, "generate_random", remembering)
    key_id = service.create()
    record = service.records[key_id]
    service.records[key_id] = KeyRecord(record.head, {}, record.attachments)
    with pytest.raises(RecordError):
        service.call(operation, key_id=key_id, key_spec="AES_256")
    assert made == [bytearray(32)]


def test_a_data_key_without_plaintext_is_wiped(service: SimulatedService, monkeypatch: pytest.MonkeyPatch) -> None:
    """After it is encrypted."""
    made = bytearray(b"\x01" * 32)
    key_id = service.create()
    monkeypatch.setattr(service.vault, "generate_random", lambda _: made)
    ciphertext = service.call("GenerateDataKeyWithoutPlaintext", key_id=key_id, key_spec="AES_256").ciphertext_blob
    assert made == bytearray(32)
    assert service.decrypt(ciphertext) == b"\x01" * 32
