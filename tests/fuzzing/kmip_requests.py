"""KMIP requests, from the bytes through every operation."""

from keystead.core.kmip import creation, messages, ttlv
from keystead.core.kmip.constants import CipherMode, Operation, Padding, Tag
from keystead.core.kmip.objects import ObjectMetadata
from keystead.errors import KmipError
from tests import kmip_messages as kmip
from tests.simulators.kmip_objects import MemoryKmipService

_NAME, _KEY, _DATA = (
    kmip.make_attribute("Name", "a"),
    kmip.make_unique_identifier("0"),
    ttlv.build_byte_string_item(Tag.DATA, bytes(16)),
)
_IV, _TAG = (
    ttlv.build_byte_string_item(Tag.IV_COUNTER_NONCE, bytes(16)),
    ttlv.build_byte_string_item(Tag.AUTHENTICATED_ENCRYPTION_TAG, bytes(16)),
)
_FIRST_OBJECT = kmip.encode_request(kmip.make_create_item(_NAME))
_BATCHES = (
    [
        kmip.make_create_item(kmip.make_attribute("Activation Date", 1)),
        kmip.make_batch_item(Operation.GET, item_id=b"1"),
    ],
    [kmip.make_create_key_pair_item(kmip.make_attribute("Name", "b"))],
    [kmip.make_register_item(kmip.PASSWORD, b"secret", kmip.make_attribute("x-a", "b"))],
    [kmip.make_register_item(kmip.AES_256, bytes(32))],
    [
        kmip.make_batch_item(
            Operation.LOCATE,
            ttlv.build_integer_item(Tag.OFFSET_ITEMS, 0),
            _NAME,
            kmip.make_attribute("Initial Date", 1),
        )
    ],
    [kmip.make_batch_item(Operation.GET_ATTRIBUTES, _KEY, *kmip.make_attribute_names("Digest", "State"))],
    [kmip.make_batch_item(Operation.ADD_ATTRIBUTE, _KEY, kmip.make_attribute("Name", "b"))],
    [kmip.make_batch_item(Operation.MODIFY_ATTRIBUTE, _KEY, kmip.make_attribute("Name", "b"))],
    [kmip.make_batch_item(Operation.DELETE_ATTRIBUTE, _KEY, *kmip.make_attribute_names("Name"))],
    [
        kmip.make_batch_item(Operation.ACTIVATE, _KEY),
        kmip.make_revoke_item("0", code=2),
        kmip.make_batch_item(Operation.DESTROY, _KEY),
    ],
    [
        kmip.make_batch_item(
            Operation.ENCRYPT, _KEY, kmip.make_cipher_parameters(CipherMode.CBC, Padding.PKCS5), _DATA, _IV
        )
    ],
    [kmip.make_batch_item(Operation.DECRYPT, _KEY, kmip.make_cipher_parameters(CipherMode.GCM), _DATA, _IV, _TAG)],
    [kmip.make_batch_item(Operation.QUERY, ttlv.build_enumeration_item(Tag.QUERY_FUNCTION, 1))],
    [kmip.make_batch_item(Operation.DISCOVER_VERSIONS, messages.V1_4.to_item())],
)
SEEDS = tuple(kmip.encode_request(*batch) for batch in _BATCHES)


async def _read_create_key_pair(context, payload):
    """Stop before the key is generated, which is too slow for fuzzing."""
    creation.parse_create_key_pair_request(payload, 0)
    return ()


def check(data):
    """Check that a message has one encoding, causes no internal error, and changes nothing if it fails."""
    try:
        message = ttlv.decode(data)
    except KmipError:
        return
    assert ttlv.encode(message) == data
    service = MemoryKmipService()
    service.operations.handlers[Operation.CREATE_KEY_PAIR] = _read_create_key_pair
    service.exchange(_FIRST_OBJECT)
    before = dict(service.store.objects)
    _, results = kmip.decode_response(service.exchange(data))
    assert not service.failures
    assert service.store.objects == before or any(result.reason is None for result in results)
    for stored in service.store.objects.values():
        assert ObjectMetadata.decode(stored.attributes).encode() == stored.attributes
