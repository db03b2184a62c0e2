"""Builds a request that succeeds for each operation of KMIP."""

import asyncio

from keystead.core.kmip import ttlv
from keystead.core.kmip.constants import CipherMode, Operation, Tag
from tests import kmip_messages as kmip
from tests.unit.access.installation import KMIP_CLIENT

NEED_ACTIVE_KEY = {Operation.ENCRYPT, Operation.DECRYPT, Operation.REVOKE}
BLOCK = (kmip.make_cipher_parameters(CipherMode.ECB), ttlv.build_byte_string_item(Tag.DATA, bytes(16)))
FURTHER_FIELDS = {
    Operation.ADD_ATTRIBUTE: [kmip.make_attribute("x-site", "north")],
    Operation.MODIFY_ATTRIBUTE: [kmip.make_attribute("x-team", "blue")],
    Operation.DELETE_ATTRIBUTE: kmip.make_attribute_names("x-team"),
    Operation.REVOKE: kmip.make_revoke_item().require(Tag.REQUEST_PAYLOAD).fields,
    Operation.ENCRYPT: BLOCK,
    Operation.DECRYPT: BLOCK,
}
REQUESTS_WITHOUT_OBJECT = {
    Operation.CREATE: kmip.make_create_item(kmip.make_attribute("x-team", "red")),
    Operation.CREATE_KEY_PAIR: kmip.make_create_key_pair_item(),
    Operation.REGISTER: kmip.make_register_item(kmip.PASSWORD, b"secret"),
    Operation.LOCATE: kmip.make_batch_item(Operation.LOCATE),
    Operation.QUERY: kmip.make_batch_item(Operation.QUERY, ttlv.build_enumeration_item(Tag.QUERY_FUNCTION, 1)),
    Operation.DISCOVER_VERSIONS: kmip.make_batch_item(Operation.DISCOVER_VERSIONS),
}


def send(installation, item, caller=KMIP_CLIENT):
    _, (result,) = kmip.decode_response(asyncio.run(installation.kmip.respond(caller, kmip.encode_request(item))))
    return result


def prepare_request(installation, operation):
    created = send(installation, REQUESTS_WITHOUT_OBJECT[Operation.CREATE])
    return build_request(installation, operation, created.payload.require(Tag.UNIQUE_IDENTIFIER))


def build_request(installation, operation, key):
    """Return a request for a new AES key that has the attribute ``x-team``."""
    if operation in REQUESTS_WITHOUT_OBJECT:
        return REQUESTS_WITHOUT_OBJECT[operation]
    if operation in NEED_ACTIVE_KEY:
        send(installation, kmip.make_batch_item(Operation.ACTIVATE, key))
    return kmip.make_batch_item(operation, key, *FURTHER_FIELDS.get(operation, ()))
