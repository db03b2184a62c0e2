"""The rules of KMIP's messages and operations, over a store in memory."""

import asyncio

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from msgspec import structs
from msgspec.structs import replace

from keystead.core.kmip import creation, encryption, messages, ttlv
from keystead.core.kmip.attributes import Attribute
from keystead.core.kmip.constants import (
    Algorithm,
    BatchOption,
    CipherMode,
    KeyFormat,
    ObjectType,
    Operation,
    Padding,
    Reason,
    State,
    Tag,
)
from keystead.core.kmip.key_blocks import KeyBlock
from keystead.core.kmip.messages import V1_0, V1_1, V1_2, V1_3, V1_4, Version
from keystead.errors import ServiceError
from keystead.services.kmip import operations
from keystead.services.kmip.object_store import KmipCaller
from tests import kmip_messages as kmip
from tests.kmip_messages import make_attribute, make_batch_item, make_cipher_parameters, make_unique_identifier
from tests.simulators.kmip_objects import CALLER, START_SECONDS
from tests.unit.services.kmip.memory_client import MemoryClient
from tests.unit.services.thread_results import defer_thread_results

KEY = make_unique_identifier("0")
BLOCK = ttlv.build_byte_string_item(Tag.DATA, bytes(16))
IV = ttlv.build_byte_string_item(Tag.IV_COUNTER_NONCE, bytes(16))
CBC, ECB, GCM = map(make_cipher_parameters, CipherMode)
RSA_PUBLIC_KEY_BLOCK = KeyBlock(ObjectType.PUBLIC_KEY, KeyFormat.X_509, Algorithm.RSA, 256)
EC_PUBLIC_KEY = (
    ec.derive_private_key(1, ec.SECP256R1())
    .public_key()
    .public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
)


@pytest.fixture
def client():
    """Return a client that has the pre-active key "0", named "first"."""
    client = MemoryClient()
    client.store(kmip.make_create_item(make_attribute("Name", "first")))
    return client


def make_error_continuation_option(option):
    return [ttlv.build_enumeration_item(Tag.BATCH_ERROR_CONTINUATION_OPTION, option)]


def get_state(client, identifier="0"):
    return client.get_attributes(identifier, "State")["State"]


INVALID_OPERATIONS = {
    "ReKey": (make_batch_item(4, KEY), Reason.OPERATION_NOT_SUPPORTED),
    "Triple DES": (kmip.make_create_item(algorithm=2, bits=168), Reason.FEATURE_NOT_SUPPORTED),
    "AES-512": (kmip.make_create_item(bits=512), Reason.INVALID_FIELD),
    "RSA-1024": (kmip.make_create_key_pair_item(bits=1024), Reason.INVALID_FIELD),
    "unequal halves": (
        kmip.make_create_key_pair_item(make_attribute("Cryptographic Length", 4096)),
        Reason.INVALID_FIELD,
    ),
    "a link in a pair": (kmip.make_create_key_pair_item(make_attribute("Link", ())), Reason.INVALID_FIELD),
    "no algorithm": (
        kmip.make_register_item(KeyBlock(ObjectType.SYMMETRIC_KEY, KeyFormat.RAW), b"a"),
        Reason.MISSING_DATA,
    ),
    "a taken name": (kmip.make_create_item(make_attribute("Name", "first")), Reason.INVALID_FIELD),
    "a server's attribute": (kmip.make_create_item(make_attribute("State", State.ACTIVE)), Reason.INVALID_FIELD),
    "two lengths": (kmip.make_create_item(make_attribute("Cryptographic Length", 128)), Reason.ILLEGAL_OPERATION),
    "usage limits": (kmip.make_create_item(make_attribute("Usage Limits", "")), Reason.FEATURE_NOT_SUPPORTED),
    "too many attributes": (kmip.make_create_item(make_attribute("x-a", "a" * 16_384)), Reason.INVALID_FIELD),
    "a template": (kmip.make_create_item(ttlv.build_structure_item(0x420053)), Reason.FEATURE_NOT_SUPPORTED),
    "a certificate": (
        make_batch_item(Operation.REGISTER, ttlv.build_enumeration_item(Tag.OBJECT_TYPE, 1)),
        Reason.FEATURE_NOT_SUPPORTED,
    ),
    "an empty value": (kmip.make_register_item(kmip.PASSWORD, b""), Reason.INVALID_FIELD),
    "a long value": (
        kmip.make_register_item(kmip.PASSWORD, bytes(creation.MAX_KEY_MATERIAL_BYTES + 1)),
        Reason.INVALID_FIELD,
    ),
    "a wrong length": (kmip.make_register_item(kmip.AES_256, bytes(16)), Reason.INVALID_FIELD),
    "not DER": (kmip.make_register_item(RSA_PUBLIC_KEY_BLOCK, b"key"), Reason.INVALID_FIELD),
    "not RSA": (kmip.make_register_item(RSA_PUBLIC_KEY_BLOCK, EC_PUBLIC_KEY), Reason.INVALID_FIELD),
    "a missing object": (make_batch_item(Operation.GET, make_unique_identifier("9")), Reason.ITEM_NOT_FOUND),
    "no placeholder": (make_batch_item(Operation.DESTROY), Reason.ITEM_NOT_FOUND),
    "a wrapped Get": (
        make_batch_item(Operation.GET, KEY, ttlv.build_structure_item(0x420047)),
        Reason.FEATURE_NOT_SUPPORTED,
    ),
    "another format": (
        make_batch_item(Operation.GET, KEY, ttlv.build_enumeration_item(Tag.KEY_FORMAT_TYPE, 7)),
        Reason.KEY_FORMAT_TYPE_NOT_SUPPORTED,
    ),
    "a number as ID": (
        make_batch_item(Operation.GET, ttlv.build_integer_item(Tag.UNIQUE_IDENTIFIER, 0)),
        Reason.INVALID_FIELD,
    ),
    "a negative offset": (
        make_batch_item(Operation.LOCATE, ttlv.build_integer_item(Tag.OFFSET_ITEMS, -1)),
        Reason.INVALID_FIELD,
    ),
    "a search by digest": (
        make_batch_item(Operation.LOCATE, make_attribute("Digest", ())),
        Reason.FEATURE_NOT_SUPPORTED,
    ),
    "many filters": (make_batch_item(Operation.LOCATE, *[make_attribute("x-a", "")] * 33), Reason.INVALID_FIELD),
    "a new state": (
        make_batch_item(Operation.MODIFY_ATTRIBUTE, KEY, make_attribute("State", 2)),
        Reason.PERMISSION_DENIED,
    ),
    "a new mask": (
        make_batch_item(Operation.ADD_ATTRIBUTE, KEY, make_attribute("Cryptographic Usage Mask", 4)),
        Reason.PERMISSION_DENIED,
    ),
    "modifying nothing": (
        make_batch_item(Operation.MODIFY_ATTRIBUTE, KEY, make_attribute("x-a", "")),
        Reason.INVALID_FIELD,
    ),
    "deleting nothing": (
        make_batch_item(Operation.DELETE_ATTRIBUTE, KEY, *kmip.make_attribute_names("x-a")),
        Reason.ITEM_NOT_FOUND,
    ),
    "deleting the length": (
        make_batch_item(Operation.DELETE_ATTRIBUTE, KEY, *kmip.make_attribute_names("Cryptographic Length")),
        Reason.PERMISSION_DENIED,
    ),
    "an unknown reason": (kmip.make_revoke_item("0", code=9), Reason.INVALID_FIELD),
    "no mode": (make_batch_item(Operation.ENCRYPT, KEY, BLOCK), Reason.MISSING_DATA),
    "CTR": (
        make_batch_item(Operation.ENCRYPT, KEY, make_cipher_parameters(6), BLOCK, IV),
        Reason.FEATURE_NOT_SUPPORTED,
    ),
    "no IV": (make_batch_item(Operation.ENCRYPT, KEY, CBC, BLOCK), Reason.INVALID_MESSAGE),
    "an IV for ECB": (make_batch_item(Operation.ENCRYPT, KEY, ECB, BLOCK, IV), Reason.INVALID_FIELD),
    "half a block": (
        make_batch_item(Operation.ENCRYPT, KEY, ECB, ttlv.build_byte_string_item(Tag.DATA, b"a")),
        Reason.CRYPTOGRAPHIC_FAILURE,
    ),
    "additional data for CBC": (
        make_batch_item(Operation.ENCRYPT, KEY, CBC, BLOCK, IV, ttlv.build_byte_string_item(0x4200FE, b"a")),
        Reason.INVALID_FIELD,
    ),
    "a stream": (
        make_batch_item(Operation.ENCRYPT, KEY, CBC, BLOCK, IV, ttlv.build_boolean_item(0x4200D7, value=True)),
        Reason.FEATURE_NOT_SUPPORTED,
    ),
    "bad padding": (
        make_batch_item(Operation.DECRYPT, KEY, make_cipher_parameters(CipherMode.ECB, Padding.PKCS5), BLOCK),
        Reason.CRYPTOGRAPHIC_FAILURE,
    ),
}


@pytest.mark.parametrize(("item", "reason"), INVALID_OPERATIONS.values(), ids=INVALID_OPERATIONS)
def test_an_invalid_operation_gets_its_reason_and_changes_nothing(client, item, reason):
    before = dict(client.service.store.objects)
    assert client.call_for_result_reason(item) == reason
    assert client.service.store.objects == before


@pytest.mark.parametrize(
    ("data", "version", "problem"),
    [
        (kmip.encode_request(kmip.make_create_item())[:-8], V1_0, "truncated"),
        (kmip.encode_request(kmip.make_create_item(), version=Version(2, 0)), V1_0, "KMIP 2.0 is not supported"),
        (kmip.encode_request(), V1_4, "1 to 64 items"),
        (kmip.encode_request(*[kmip.make_create_item()] * (messages.MAX_BATCH_ITEMS + 1)), V1_4, "1 to 64 items"),
        (
            kmip.encode_request(kmip.make_create_item(), ttlv.build_structure_item(Tag.BATCH_ITEM), version=V1_2),
            V1_2,
            "must contain",
        ),
        (kmip.encode_request(kmip.make_create_item(), ttlv.build_integer_item(0x540000, 0)), V1_4, "Batch Count is 2"),
    ],
    ids=["truncated", "version 2", "empty", "long", "no operation", "wrong count"],
)
def test_nothing_of_an_invalid_message_is_executed(client, data, version, problem):
    answered, (result,) = kmip.decode_response(client.exchange(data))
    assert (answered, result.reason) == (version, Reason.INVALID_MESSAGE)
    assert problem in result.message
    assert client.locate() == ["0"]


@pytest.mark.parametrize(
    ("header", "reasons"),
    [
        ((), [None, Reason.ITEM_NOT_FOUND]),
        (make_error_continuation_option(BatchOption.CONTINUE), [None, Reason.ITEM_NOT_FOUND, None]),
        (make_error_continuation_option(BatchOption.UNDO), [Reason.FEATURE_NOT_SUPPORTED]),
    ],
)
def test_the_client_chooses_whether_a_batch_continues(client, header, reasons):
    results = client.send(
        kmip.make_create_item(),
        make_batch_item(Operation.GET, make_unique_identifier("9")),
        kmip.make_create_item(),
        header=header,
    )
    assert [result.reason for result in results] == reasons
    assert len(client.locate()) == 1 + reasons.count(None)


@pytest.mark.parametrize(
    "failing", [kmip.make_create_item(bits=1), make_batch_item(Operation.LOCATE)], ids=["Create", "Locate"]
)
def test_an_item_never_falls_back_to_an_older_placeholder(client, failing):
    results = client.send(
        kmip.make_create_item(),
        failing,
        make_batch_item(Operation.DESTROY),
        header=make_error_continuation_option(BatchOption.CONTINUE),
    )
    assert results[-1].reason == Reason.ITEM_NOT_FOUND


@pytest.mark.parametrize(("is_critical", "reason"), [(False, None), (True, Reason.FEATURE_NOT_SUPPORTED)])
def test_only_a_critical_extension_is_rejected(client, is_critical, reason):
    extension = ttlv.build_structure_item(
        Tag.MESSAGE_EXTENSION, ttlv.build_boolean_item(Tag.CRITICALITY_INDICATOR, value=is_critical)
    )
    assert (
        client.call_for_result_reason(
            ttlv.build_structure_item(Tag.BATCH_ITEM, *kmip.make_create_item().fields, extension)
        )
        == reason
    )


def test_the_maximum_response_size_is_exact_but_never_hides_a_change(client):
    get = make_batch_item(Operation.GET, KEY)
    size = len(client.exchange(kmip.encode_request(get)))
    assert client.call_for_result_reason(get, header=[ttlv.build_integer_item(Tag.MAXIMUM_RESPONSE_SIZE, size)]) is None
    assert (
        client.call_for_result_reason(get, header=[ttlv.build_integer_item(Tag.MAXIMUM_RESPONSE_SIZE, size - 1)])
        == Reason.RESPONSE_TOO_LARGE
    )
    assert client.store(kmip.make_create_item(), header=[ttlv.build_integer_item(Tag.MAXIMUM_RESPONSE_SIZE, 1)]) == "1"


@pytest.mark.parametrize(
    ("name", "version", "older"),
    [("Original Creation Date", V1_2, V1_1), ("Random Number Generator", V1_3, V1_2), ("Sensitive", V1_4, V1_3)],
)
def test_a_response_has_only_the_attributes_of_its_version(client, name, version, older):
    assert name in client.get_attributes("0", name, version=version)
    assert name not in client.get_attributes("0", name, version=older)
    assert (
        kmip.make_attribute_names(name)[0] not in client.apply(Operation.GET_ATTRIBUTE_LIST, "0", version=older).fields
    )


def test_states_follow_operations_and_never_go_back(client):
    client.apply(Operation.ACTIVATE, "0")
    client.service.seconds -= 5  # as on a host with a slower clock
    assert get_state(client) == State.ACTIVE
    assert client.call_for_result_reason(make_batch_item(Operation.DESTROY, KEY)) == Reason.PERMISSION_DENIED
    for code, state in [(6, State.DEACTIVATED), (2, State.COMPROMISED), (6, State.COMPROMISED)]:
        client.call(kmip.make_revoke_item("0", code=code))
        assert get_state(client) == state
        assert client.call_for_result_reason(make_batch_item(Operation.ACTIVATE, KEY)) == Reason.PERMISSION_DENIED
    assert client.get("0")
    client.apply(Operation.DESTROY, "0")


def test_states_and_encryption_follow_the_dates(client):
    dates = make_attribute("Activation Date", START_SECONDS + 1), make_attribute("Deactivation Date", START_SECONDS + 2)
    key = client.store(kmip.make_create_item(*dates))
    for state, reason in [
        (State.PRE_ACTIVE, Reason.PERMISSION_DENIED),
        (State.ACTIVE, None),
        (State.DEACTIVATED, Reason.PERMISSION_DENIED),
    ]:
        assert get_state(client, key) == state
        assert (
            client.call_for_result_reason(make_batch_item(Operation.ENCRYPT, make_unique_identifier(key), ECB, BLOCK))
            == reason
        )
        client.service.seconds += 1
    client.apply(Operation.DECRYPT, key, ECB, BLOCK)
    later = make_attribute("Deactivation Date", START_SECONDS + 99)
    assert (
        client.call_for_result_reason(make_batch_item(Operation.MODIFY_ATTRIBUTE, make_unique_identifier(key), later))
        == Reason.PERMISSION_DENIED
    )


@pytest.mark.parametrize(
    ("restriction", "denied", "allowed"),
    [
        (make_attribute("Cryptographic Usage Mask", 4), Operation.DECRYPT, Operation.ENCRYPT),
        (make_attribute("Cryptographic Usage Mask", 8), Operation.ENCRYPT, Operation.DECRYPT),
        (make_attribute("Protect Stop Date", 1), Operation.ENCRYPT, Operation.DECRYPT),
        (make_attribute("Process Start Date", START_SECONDS + 1), Operation.DECRYPT, Operation.ENCRYPT),
    ],
)
def test_attributes_restrict_the_use_of_a_key(client, restriction, denied, allowed):
    key = client.store(kmip.make_create_item(restriction))
    assert (
        client.call_for_result_reason(make_batch_item(denied, make_unique_identifier(key), ECB, BLOCK))
        == Reason.PERMISSION_DENIED
    )
    client.apply(allowed, key, ECB, BLOCK)


@pytest.mark.parametrize(
    ("flag", "reason"),
    [(make_attribute("Sensitive", 1), Reason.SENSITIVE), (make_attribute("Extractable", 0), Reason.NOT_EXTRACTABLE)],
)
def test_a_key_that_must_not_leave_is_not_returned_in_any_version(client, flag, reason):
    key = make_unique_identifier(client.store(kmip.make_create_item(flag)))
    assert client.call_for_result_reason(make_batch_item(Operation.GET, key)) == reason
    assert client.call_for_result_reason(make_batch_item(Operation.GET, key), version=V1_0) == Reason.PERMISSION_DENIED
    assert (
        client.call_for_result_reason(make_batch_item(Operation.MODIFY_ATTRIBUTE, key, flag))
        == Reason.PERMISSION_DENIED
    )
    client.call(make_batch_item(Operation.ENCRYPT, key, ECB, BLOCK))


def test_gcm_accepts_only_a_valid_tag_of_at_least_12_bytes(client):
    encrypted = client.apply(Operation.ENCRYPT, "0", GCM, BLOCK, IV)
    tag = encrypted.require(Tag.AUTHENTICATED_ENCRYPTION_TAG).as_bytes()

    def decrypt(sent):
        sent_tag = ttlv.build_byte_string_item(Tag.AUTHENTICATED_ENCRYPTION_TAG, sent)
        return make_batch_item(Operation.DECRYPT, KEY, GCM, encrypted.require(Tag.DATA), IV, sent_tag)

    assert client.call(decrypt(tag[:12])).require(Tag.DATA) == BLOCK
    assert {client.call_for_result_reason(decrypt(sent)) for sent in (tag[:11], b"", bytes(16))} == {
        Reason.CRYPTOGRAPHIC_FAILURE
    }
    assert client.call_for_result_reason(decrypt(tag), version=V1_3) == Reason.FEATURE_NOT_SUPPORTED


def test_everything_that_encrypt_accepts_fits_into_a_request_to_decrypt(client):
    parameters = make_cipher_parameters(
        CipherMode.CBC, Padding.PKCS5, ttlv.build_boolean_item(Tag.RANDOM_IV, value=True)
    )
    largest = ttlv.build_byte_string_item(Tag.DATA, bytes(encryption.MAX_PLAINTEXT_BYTES))
    decrypt = make_batch_item(
        Operation.DECRYPT, parameters, *client.apply(Operation.ENCRYPT, "0", parameters, largest).fields
    )
    assert len(kmip.encode_request(decrypt)) < messages.MAX_REQUEST_BYTES
    assert client.call(decrypt).require(Tag.DATA) == largest
    additional = ttlv.build_byte_string_item(Tag.AUTHENTICATED_ENCRYPTION_ADDITIONAL_DATA, b"a")
    assert (
        client.call_for_result_reason(make_batch_item(Operation.ENCRYPT, KEY, GCM, largest, IV, additional))
        == Reason.INVALID_FIELD
    )


def test_a_client_with_many_requests_for_key_pairs_does_not_keep_another_waiting(client, monkeypatch):
    defer_thread_results(monkeypatch)
    monkeypatch.setattr(operations, "generate_rsa_key_pair", lambda _: (b"private", b"public"))
    other, finished = KmipCaller(b"o" * 32, ""), []

    async def create_pair(caller):
        await client.service.application.respond(caller, kmip.encode_request(kmip.make_create_key_pair_item()))
        finished.append(caller)

    async def create_pairs():
        await asyncio.gather(*map(create_pair, (CALLER, CALLER, CALLER, other)))

    asyncio.run(create_pairs())
    assert finished == [CALLER, other, CALLER, CALLER]


def test_locate_does_not_compare_each_field_of_a_structure_with_each(client, monkeypatch):
    comparisons = []

    class CountedText(str):
        __slots__ = ()
        __hash__ = str.__hash__

        def __eq__(self, other):
            comparisons.append(other)
            return str.__eq__(self, other)

    def build_attribute(kind):
        fields = [ttlv.build_text_item(0x540001, kind(number)) for number in range(100)]
        return Attribute("x-a", ttlv.build_structure_item(Tag.ATTRIBUTE_VALUE, *fields))

    key = client.store(kmip.make_create_item(build_attribute(str).to_item()))
    monkeypatch.setattr(
        operations.LocateQuery,
        "from_payload",
        lambda _: operations.LocateQuery((build_attribute(CountedText),), 0, None),
    )
    assert client.locate() == [key]
    assert len(comparisons) <= 100


def test_locate_lets_other_requests_run_between_objects(client):
    client.store(kmip.make_create_item())
    responding = client.service.application.respond(CALLER, kmip.encode_request(make_batch_item(Operation.LOCATE)))
    assert len(list(responding.__await__())) == 2


def test_instances_of_an_attribute_keep_their_index(client):
    for index, value in enumerate("abc"):
        added = client.apply(Operation.ADD_ATTRIBUTE, "0", make_attribute("x-a", value))
        assert added.require(Tag.ATTRIBUTE) == make_attribute("x-a", value, index)
    client.apply(
        Operation.DELETE_ATTRIBUTE,
        "0",
        *kmip.make_attribute_names("x-a"),
        ttlv.build_integer_item(Tag.ATTRIBUTE_INDEX, 1),
    )
    client.apply(Operation.MODIFY_ATTRIBUTE, "0", make_attribute("x-a", "d", 2))
    listed = client.apply(Operation.GET_ATTRIBUTES, "0", *kmip.make_attribute_names("x-a"))
    assert listed.find_all(Tag.ATTRIBUTE) == [make_attribute("x-a", "a"), make_attribute("x-a", "d", 2)]


def test_locate_needs_every_filter_to_match(client):
    group, mask = make_attribute("Object Group", "g"), "Cryptographic Usage Mask"
    key = client.store(kmip.make_create_item(group, make_attribute(mask, 12), make_attribute("Activation Date", 5)))
    secret = client.store(kmip.make_register_item(kmip.PASSWORD, b"a", group))
    assert client.locate(group) == [key, secret]
    assert client.locate(group, make_attribute("Object Type", ObjectType.SECRET_DATA)) == [secret]
    assert client.locate(make_attribute("State", State.ACTIVE), make_attribute(mask, 4)) == [key]
    assert client.locate(make_attribute("Activation Date", 1), make_attribute("Activation Date", 9)) == [key]
    assert client.locate(make_attribute("Unique Identifier", key)) == [key]
    for filters in (
        [make_attribute(mask, 5)],
        [make_attribute("Activation Date", 1)],
        [make_attribute("Name", "first"), group],
        [make_attribute("Unique Identifier", "9")],
        [ttlv.build_integer_item(Tag.STORAGE_STATUS_MASK, 2)],
    ):
        assert client.locate(*filters) == []


def test_locate_fails_rather_than_return_part_of_a_list(client, monkeypatch):
    monkeypatch.setattr(operations, "MAX_LOCATED_OBJECTS", 1)
    client.store(kmip.make_create_item())
    assert client.call_for_result_reason(make_batch_item(Operation.LOCATE)) == Reason.RESPONSE_TOO_LARGE
    assert client.locate(ttlv.build_integer_item(Tag.MAXIMUM_ITEMS, 1)) == ["0"]


def test_the_names_that_pykmip_gives_to_unnamed_objects_may_repeat(client):
    name = make_attribute("Name", "Secret Data")
    created = [client.store(kmip.make_register_item(kmip.PASSWORD, b"a", name)) for _ in range(2)]
    assert client.locate(name) == created


def test_an_unreadable_description_fails_only_its_own_object(client):
    other, objects = client.store(kmip.make_create_item()), client.service.store.objects
    objects["0"] = structs.replace(objects["0"], attributes=b"\2")
    assert client.locate() == [other]
    assert client.call_for_result_reason(make_batch_item(Operation.GET, KEY)) == Reason.GENERAL_FAILURE
    assert client.service.failures == [("KmipGet", "FormatError")]


def test_a_change_that_loses_a_race_is_applied_to_the_winner(client):
    store, update = client.service.store, client.service.store.update

    async def lose_race(*_):
        store.update = update
        client.apply(Operation.ADD_ATTRIBUTE, "0", make_attribute("x-winner", "a"))
        raise ServiceError("ConflictException")

    store.update = lose_race
    responding = client.service.application.respond(
        CALLER, kmip.encode_request(make_batch_item(Operation.ADD_ATTRIBUTE, KEY, make_attribute("x-loser", "b")))
    )
    for _ in responding.__await__():
        pass
    assert client.get_attributes("0", "x-winner", "x-loser") == {"x-winner": "a", "x-loser": "b"}


def test_the_stored_description_has_a_fixed_format():
    stored = MemoryClient()
    stored.store(kmip.make_register_item(kmip.PASSWORD, b"secret", make_attribute("x-a", "b")))
    assert stored.service.store.objects["0"].attributes == bytes.fromhex(
        "01 540001 01 00000068"
        "420085 01 00000038  420086 05 00000004 00000001 00000000"
        "420040 01 00000020  420042 05 00000004 00000002 00000000  420045 01 00000008  420043 08 00000000"
        "420008 01 00000020  42000a 07 00000003 782d61 0000000000  42000b 07 00000001 62 00000000000000"
    )


def test_a_tag_must_have_the_length_that_the_parameters_state(client):
    encrypted = client.apply(Operation.ENCRYPT, "0", GCM, BLOCK, IV)
    tag = encrypted.require(Tag.AUTHENTICATED_ENCRYPTION_TAG).as_bytes()
    truncated = ttlv.build_byte_string_item(Tag.AUTHENTICATED_ENCRYPTION_TAG, tag[:12])
    parameters = make_cipher_parameters(CipherMode.GCM, None, ttlv.build_integer_item(Tag.TAG_LENGTH, 16))
    request = make_batch_item(Operation.DECRYPT, KEY, parameters, encrypted.require(Tag.DATA), IV, truncated)
    assert client.call_for_result_reason(request) == Reason.CRYPTOGRAPHIC_FAILURE


def test_optional_fields_that_change_nothing_are_accepted(client):
    fresh = Attribute("Fresh", ttlv.build_boolean_item(Tag.ATTRIBUTE_VALUE, value=True)).to_item()
    key = client.store(kmip.make_create_item(fresh))
    assert client.apply(Operation.GET, key, ttlv.build_enumeration_item(Tag.KEY_COMPRESSION_TYPE, 1))
    whole = [ttlv.build_boolean_item(tag, value=True) for tag in (Tag.INIT_INDICATOR, Tag.FINAL_INDICATOR)]
    assert client.apply(Operation.ENCRYPT, key, ECB, BLOCK, *whole) == client.apply(Operation.ENCRYPT, key, ECB, BLOCK)
    batch = make_batch_item(Operation.GET, KEY), make_batch_item(Operation.ACTIVATE, KEY)
    assert [result.reason for result in client.send(*batch, header=make_error_continuation_option(3))] == [None, None]


def test_a_generated_iv_has_the_requested_length(client):
    def encrypt(bits):
        fields = ttlv.build_boolean_item(Tag.RANDOM_IV, value=True), ttlv.build_integer_item(Tag.IV_LENGTH, bits)
        return make_batch_item(Operation.ENCRYPT, KEY, make_cipher_parameters(CipherMode.GCM, None, *fields), BLOCK)

    assert len(client.call(encrypt(128)).require(Tag.IV_COUNTER_NONCE).as_bytes()) == 16
    assert client.call_for_result_reason(encrypt(100)) == Reason.INVALID_FIELD


def test_a_password_is_no_encryption_key(client):
    client.store(kmip.make_register_item(kmip.PASSWORD, bytes(32)))
    request = make_batch_item(Operation.ENCRYPT, make_unique_identifier("1"), CBC, BLOCK, IV)
    assert client.call_for_result_reason(request) == Reason.FEATURE_NOT_SUPPORTED


def test_the_link_between_the_keys_of_a_pair_cannot_be_changed(client):
    objects = client.service.store.objects
    objects["0"] = replace(objects["0"], linked_key_id="1")
    deletion = make_batch_item(Operation.DELETE_ATTRIBUTE, KEY, *kmip.make_attribute_names("Link"))
    change = make_batch_item(Operation.MODIFY_ATTRIBUTE, KEY, make_attribute("Link", ()))
    assert client.call_for_result_reason(deletion) == Reason.PERMISSION_DENIED
    assert client.call_for_result_reason(change) == Reason.PERMISSION_DENIED


@pytest.mark.parametrize("operation", [Operation.QUERY, Operation.DISCOVER_VERSIONS])
def test_a_revoked_client_learns_nothing_about_the_server(client, operation):
    async def refuse(_caller):
        raise ServiceError("UnrecognizedClientException")

    client.service.store.authenticate = refuse
    assert client.call_for_result_reason(make_batch_item(operation)) == Reason.AUTHENTICATION_NOT_SUCCESSFUL


def test_a_stored_key_of_another_size_does_not_encrypt(client):
    objects = client.service.store.objects
    objects["0"] = replace(objects["0"], value=bytes(20))
    request = make_batch_item(Operation.ENCRYPT, KEY, CBC, BLOCK, IV)
    assert client.call_for_result_reason(request) == Reason.FEATURE_NOT_SUPPORTED
