"""KMIP requests, from the bytes through every operation."""

from keystead.core.kmip import creation, messages, ttlv
from keystead.core.kmip.constants import CipherMode, Operation, Padding, Tag
from keystead.core.kmip.objects import ObjectMetadata
from keystead.errors import KmipError
from tests import kmip_messages as kmip
from tests.simulators.kmip_objects import MemoryKmipService

_NAME, _KEY, _DATA = kmip.attribute("Name", "a"), kmip.identify("0"), ttlv.build_byte_string_item(Tag.DATA, bytes(16))
_IV, _TAG = (
    ttlv.build_byte_string_item(Tag.IV_COUNTER_NONCE, bytes(16)),
    ttlv.build_byte_string_item(Tag.AUTHENTICATED_ENCRYPTION_TAG, bytes(16)),
)
_FIRST_OBJECT = kmip.encode_request(kmip.create(_NAME))
_BATCHES = (
    [kmip.create(kmip.attribute("Activation Date", 1)), kmip.operation(Operation.GET, item_id=b"1")],
    [kmip.create_key_pair(kmip.attribute("Name", "b"))],
    [kmip.register(kmip.PASSWORD, b"secret", kmip.attribute("x-a", "b"))],
    [kmip.register(kmip.AES_256, bytes(32))],
    [
        kmip.operation(
            Operation.LOCATE, ttlv.build_integer_item(Tag.OFFSET_ITEMS, 0), _NAME, kmip.attribute("Initial Date", 1)
        )
    ],
    [kmip.operation(Operation.GET_ATTRIBUTES, _KEY, *kmip.name_attributes("Digest", "State"))],
    [kmip.operation(Operation.ADD_ATTRIBUTE, _KEY, kmip.attribute("Name", "b"))],
    [kmip.operation(Operation.MODIFY_ATTRIBUTE, _KEY, kmip.attribute("Name", "b"))],
    [kmip.operation(Operation.DELETE_ATTRIBUTE, _KEY, *kmip.name_attributes("Name"))],
    [kmip.operation(Operation.ACTIVATE, _KEY), kmip.revoke("0", code=2), kmip.operation(Operation.DESTROY, _KEY)],
    [kmip.operation(Operation.ENCRYPT, _KEY, kmip.cipher_parameters(CipherMode.CBC, Padding.PKCS5), _DATA, _IV)],
    [kmip.operation(Operation.DECRYPT, _KEY, kmip.cipher_parameters(CipherMode.GCM), _DATA, _IV, _TAG)],
    [kmip.operation(Operation.QUERY, ttlv.build_enumeration_item(Tag.QUERY_FUNCTION, 1))],
    [kmip.operation(Operation.DISCOVER_VERSIONS, messages.V1_4.to_item())],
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
