"""Batches: each item has the result that a request of its own would have."""

from typing import Any

import pytest
from msgspec.structs import replace

from keystead.core.protocols.aws_json.decoding import decode_request
from keystead.core.protocols.aws_json.extension import (
    DECRYPT_BATCH_OPERATION,
    ENCRYPT_BATCH_OPERATION,
    GENERATE_DATA_KEY_BATCH_OPERATION,
    DataKeyToGenerate,
    ItemToDecrypt,
    ItemToEncrypt,
)
from keystead.errors import AliasMoved, RecordError
from tests.simulators.operations import (
    ACCOUNT,
    OTHER_ACCOUNT,
    SimulatedAuthorizer,
    SimulatedService,
    expect_service_error,
)

BLUE, RED = {"colour": "blue"}, {"colour": "red"}


class DenyRedAuthorizer(SimulatedAuthorizer):
    """Allows nothing red."""

    def authorize(self, context: Any, access: Any) -> None:
        """Refuse red contexts."""
        self.denied = {access.action} if "red" in str(access.conditions()) else set()
        super().authorize(context, access)


@pytest.fixture
def service() -> SimulatedService:
    """A service without keys."""
    return SimulatedService()


def encrypt(service: SimulatedService, key_id: str, *items: tuple[bytes, dict[str, str] | None], **of: Any) -> Any:
    """Encrypt these plaintexts with their contexts."""
    listed = [ItemToEncrypt(plaintext=plaintext, encryption_context=context) for plaintext, context in items]
    return service.call(ENCRYPT_BATCH_OPERATION, of.get("account", ACCOUNT), key_id=key_id, items=listed)


def test_ciphertexts_of_batches_and_single_requests_are_interchangeable(service: SimulatedService) -> None:
    """In the order of the items, and after a rotation too."""
    key_id = service.create()
    done = encrypt(service, key_id, (b"one", None), (b"two", BLUE))
    assert done.key_id == service.read_key_metadata(key_id).arn
    first, second = (bytes(item.ciphertext_blob) for item in done.items)
    assert (service.decrypt(first), service.decrypt(second, encryption_context=BLUE)) == (b"one", b"two")
    service.call("RotateKeyOnDemand", key_id=key_id)
    items = [
        ItemToDecrypt(ciphertext_blob=second, encryption_context=BLUE),
        ItemToDecrypt(ciphertext_blob=service.encrypt(key_id, b"three")),
    ]
    opened = service.call(DECRYPT_BATCH_OPERATION, key_id=key_id, items=items)
    assert [bytes(item.plaintext) for item in opened.items] == [b"two", b"three"]
    items[0] = replace(items[0], key_id=service.read_key_metadata(key_id).arn)  # the same key, named in another way
    opened = service.call(DECRYPT_BATCH_OPERATION, items=items)
    assert [bytes(item.plaintext) for item in opened.items] == [b"two", b"three"]


def test_data_keys_differ_and_decrypt(service: SimulatedService) -> None:
    """They have the size that the batch names."""
    key_id = service.create()
    items = [DataKeyToGenerate(), DataKeyToGenerate(encryption_context=BLUE)]
    made = service.call(GENERATE_DATA_KEY_BATCH_OPERATION, key_id=key_id, items=items, number_of_bytes=20).items
    assert len({bytes(item.plaintext) for item in made}) == 2
    assert service.decrypt(bytes(made[1].ciphertext_blob), encryption_context=BLUE) == bytes(made[1].plaintext)
    assert len(made[0].plaintext) == 20


def test_a_failed_item_affects_no_other(service: SimulatedService) -> None:
    """Its error is the one of a request of its own, and the audit trail has it too."""
    key_id, other = service.create(), service.create()
    items = [
        ItemToDecrypt(ciphertext_blob=service.encrypt(key_id)),
        ItemToDecrypt(ciphertext_blob=service.encrypt(other)),
        ItemToDecrypt(ciphertext_blob=service.encrypt(key_id), encryption_context=BLUE),
        ItemToDecrypt(ciphertext_blob=b"rubbish"),
    ]
    found = service.call(DECRYPT_BATCH_OPERATION, key_id=key_id, items=items).items
    codes = [None, "IncorrectKeyException", "InvalidCiphertextException", "InvalidCiphertextException"]
    assert [item.error_code for item in found] == codes
    assert [item.plaintext is None for item in found] == [False, True, True, True]
    assert service.result is not None
    uses = [(len(use.keys), use.code) for use in service.result.uses]
    assert uses == [
        (1, "IncorrectKeyException (items 2); InvalidCiphertextException (items 3)"),
        (0, "InvalidCiphertextException (items 1)"),
    ]


def test_each_item_may_be_for_another_key(service: SimulatedService) -> None:
    """A ciphertext tells its key. Items for a key that does not exist, or for none, fail alone."""
    keys = [service.create() for _ in range(3)]
    items = [ItemToEncrypt(plaintext=b"x", key_id=key) for key in (*keys[1:], "alias/nothing", None)]
    arns = [service.read_key_metadata(key).arn for key in keys]
    done = service.call(
        ENCRYPT_BATCH_OPERATION, key_id=keys[0], items=[*items, ItemToEncrypt(plaintext=b"x", key_id=arns[0])]
    )
    assert (done.key_id, [item.key_id for item in done.items]) == (arns[0], [arns[1], arns[2], None, None, arns[0]])
    assert [item.error_code for item in done.items] == [None, None, "NotFoundException", None, None]
    sealed = [ItemToDecrypt(ciphertext_blob=bytes(item.ciphertext_blob)) for item in done.items if not item.error_code]
    opened = service.call(DECRYPT_BATCH_OPERATION, items=sealed)
    assert (opened.key_id, [item.key_id for item in opened.items]) == (None, [arns[1], arns[2], arns[0], arns[0]])
    assert service.call(ENCRYPT_BATCH_OPERATION, items=items[3:]).items[0].error_code == "ValidationException"
    service.default_key = keys[2]
    assert service.call(ENCRYPT_BATCH_OPERATION, items=items[3:]).key_id == arns[2]


def test_a_batch_names_up_to_64_keys(service: SimulatedService) -> None:
    """Every one needs its record in the frame."""
    items = [ItemToEncrypt(plaintext=b"x", key_id=f"alias/{number}") for number in range(65)]
    assert {one.error_code for one in service.call(ENCRYPT_BATCH_OPERATION, items=items[1:]).items} == {
        "NotFoundException"
    }
    with expect_service_error("ValidationException"):
        service.call(ENCRYPT_BATCH_OPERATION, items=items)


def test_records_of_keys_that_no_item_names_are_refused(service: SimulatedService) -> None:
    """Of a key whose alias has moved away, the front end only has to read again."""
    key, other = service.create(), service.create()
    record = service.records[other]
    service.tamper = lambda records: (*records, record)
    for name, error in ((key, RecordError), ("alias/moved", AliasMoved)):
        with pytest.raises(error) as caught:
            encrypt(service, name, (b"x", None))
        assert type(caught.value) is error


def test_policies_decide_on_each_item(service: SimulatedService) -> None:
    """With its own encryption context, and by the permission of the single operation."""
    service.authorizer = DenyRedAuthorizer()
    key_id = service.create()
    service.authorizer.asked.clear()
    done = encrypt(service, key_id, (b"x", BLUE), (b"x", RED), (b"x", None))
    assert [item.error_code for item in done.items] == [None, "AccessDeniedException", None]
    assert {action for action, _ in service.authorizer.permissions} == {"kms:Encrypt"}


def test_a_malformed_ciphertext_does_not_affect_others_under_the_same_key(service: SimulatedService) -> None:
    """Although both begin with the same header, whichever comes first."""
    sealed = service.encrypt(service.create())
    cut = ItemToDecrypt(ciphertext_blob=sealed[:30])
    whole = ItemToDecrypt(ciphertext_blob=sealed)
    done = service.call(DECRYPT_BATCH_OPERATION, items=[cut, whole, cut, whole, cut]).items
    assert [item.error_code for item in done] == [
        *["InvalidCiphertextException", None] * 2,
        "InvalidCiphertextException",
    ]


def test_a_caller_without_permission_learns_nothing_of_the_key(service: SimulatedService) -> None:
    """Not its state, and not its ARN, if he named an alias."""
    key_id = service.create()
    service.call("CreateAlias", alias_name="alias/a", target_key_id=key_id)
    service.call("DisableKey", key_id=key_id)
    assert encrypt(service, key_id, (b"x", None)).items[0].error_code == "DisabledException"
    service.authorizer.denied.add("kms:Encrypt")
    done = encrypt(service, "alias/a", (b"x", None))
    assert (done.key_id, done.items[0].error_code) == (None, "AccessDeniedException")
    arn = service.read_key_metadata(key_id).arn
    assert encrypt(service, arn, (b"x", None), account=OTHER_ACCOUNT).items[0].error_code == "AccessDeniedException"


def test_a_batch_counts_as_a_use_of_the_key(service: SimulatedService) -> None:
    """Unless nothing came of it."""
    key_id = service.create()
    service.clock += 86_400_000
    service.authorizer.denied.add("kms:Encrypt")
    encrypt(service, key_id, (b"x", None))
    assert service.read_key_metadata(key_id).used_by is None
    service.authorizer.denied.clear()
    encrypt(service, key_id, (b"x", None), (b"x", None))
    assert service.call("GetKeyLastUsage", key_id=key_id).key_last_usage.operation == "Encrypt"


def test_secrets_are_wiped_if_the_batch_is_aborted(service: SimulatedService, monkeypatch: pytest.MonkeyPatch) -> None:
    """As with a damaged record, which fails the whole request."""
    key_id = service.create()
    made = []

    def break_off(size: int) -> bytearray:
        if made:
            raise RecordError("damaged")
        made.append(bytearray(b"x" * size))
        return made[0]

    monkeypatch.setattr(service.vault, "generate_random", break_off)
    with pytest.raises(RecordError):
        service.call(
            GENERATE_DATA_KEY_BATCH_OPERATION, key_id=key_id, items=[DataKeyToGenerate()] * 2, key_spec="AES_256"
        )
    assert made == [bytearray(32)]


@pytest.mark.parametrize(
    ("items", "code"),
    [
        ("[]", "ValidationException"),
        ("[" + ",".join(['{"Plaintext":"QQ=="}'] * 1001) + "]", "ValidationException"),
        ('[{"Plaintext":""}]', "ValidationException"),
        ('[{"Plaintext":"QR=="}]', "SerializationException"),
        ("[null]", "ValidationException"),
        ("{}", "SerializationException"),
    ],
    ids=["none", "too many", "an empty plaintext", "stray bits", "null", "no list"],
)
def test_invalid_batches_are_refused_whole(items: str, code: str) -> None:
    """Before anything is encrypted."""
    with expect_service_error(code):
        decode_request(ENCRYPT_BATCH_OPERATION, f'{{"KeyId":"alias/a","Items":{items}}}'.encode())
