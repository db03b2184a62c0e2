"""KMIP against a real installation: PyKMIP's client, and replays of what clients that cannot run here send.

docs/reference/kmip.md says what each replay rests on.
"""

import json
import re
import subprocess
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization

from keystead.core.kmip import creation, ttlv
from keystead.core.kmip.constants import (
    Algorithm,
    CipherMode,
    KeyFormat,
    LinkType,
    ObjectType,
    Operation,
    Padding,
    Reason,
    State,
    Tag,
)
from keystead.core.kmip.key_blocks import KeyBlock
from keystead.core.kmip.messages import V1_0, V1_1, V1_2, V1_4
from keystead.primitives.digest import sha256
from tests import kmip_messages as kmip
from tests.acceptance.clients.programs import BIN, PROGRAMS
from tests.acceptance.kmip_client import KmipClient
from tests.acceptance.kmip_setup import add_client
from tests.acceptance.probes import wait_until
from tests.acceptance.service import run_keystead_command
from tests.kmip_messages import make_attribute, make_batch_item, make_unique_identifier

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("kmip")]

SYMMETRIC_KEYS = make_attribute("Object Type", ObjectType.SYMMETRIC_KEY)
KEY_ID_PATTERN = re.compile(rb"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
LIBKMIP_HEADER = [ttlv.build_integer_item(Tag.MAXIMUM_RESPONSE_SIZE, 8_192)]


@pytest.fixture(scope="module")
def files(kmip_service, tmp_path_factory):
    return add_client(kmip_service, f"replay-{uuid.uuid4().hex[:8]}", tmp_path_factory.mktemp("kmip") / "client")


@pytest.fixture
def client(files):
    with KmipClient(files) as connected:
        yield connected


def make_query(*functions):
    return make_batch_item(
        Operation.QUERY, *[ttlv.build_enumeration_item(Tag.QUERY_FUNCTION, function) for function in functions]
    )


def test_pykmip_uses_keys_secrets_and_pairs_in_every_version(files):
    arguments = (files.host, str(files.port), files.certificate, files.key, files.authority)
    command = [BIN / "python", PROGRAMS / "pykmip_client.py", *arguments]
    ended = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (ended.returncode, ended.stdout) == (0, "1.4 1.3 1.2 1.1 1.0\n"), ended.stderr


def test_replay_of_vsphere(client):
    """The fields, their order and the batch item IDs are those in a recording of vCenter 7.0.3."""

    def make_item(operation, *fields, number=1):
        return make_batch_item(operation, *fields, item_id=b"QLKC" + number.to_bytes(4, "little"))

    client.version = V1_1
    assert V1_1.to_item() in client.call(make_batch_item(Operation.DISCOVER_VERSIONS)).fields
    server = client.call(make_item(Operation.QUERY, ttlv.build_enumeration_item(Tag.QUERY_FUNCTION, 3)))
    assert server.require(Tag.VENDOR_IDENTIFICATION).as_text() == "Keystead"
    template = ttlv.build_structure_item(
        Tag.TEMPLATE_ATTRIBUTE,
        make_attribute("Cryptographic Algorithm", Algorithm.AES),
        make_attribute("Cryptographic Usage Mask", 12),
        make_attribute("Cryptographic Length", 256),
    )
    object_type = ttlv.build_enumeration_item(Tag.OBJECT_TYPE, ObjectType.SYMMETRIC_KEY)
    key = make_unique_identifier(client.store(make_item(Operation.CREATE, object_type, template)))
    get_version = make_item(Operation.GET_ATTRIBUTES, key, *kmip.make_attribute_names("x-Product_Version"))
    assert client.call(get_version).fields == (key,)
    custom = {"x-Product_Version": "7.0.3 build-19480866", "x-Vendor": "VMware, Inc.", "x-Product": "VMware vSphere"}
    batch = [
        make_item(Operation.ADD_ATTRIBUTE, key, make_attribute(name, value), number=number)
        for number, (name, value) in enumerate(custom.items(), 1)
    ]
    item_ids = [item.require(Tag.UNIQUE_BATCH_ITEM_ID).as_bytes() for item in batch]
    assert [(result.reason, result.item_id) for result in client.send(*batch)] == [(None, one) for one in item_ids]
    assert client.get_attributes(key.as_text(), *custom) == custom
    assert len(kmip.read_material(client.call(make_item(Operation.GET, key)))) == 32


def test_replay_of_synology_with_a_connection_for_each_operation(files):
    def call(item):
        with KmipClient(files, V1_2) as client:
            return client.call(item)

    volume, passphrase = make_attribute("Name", str(uuid.uuid4())), bytes(range(72))
    assert ttlv.build_enumeration_item(Tag.OPERATION, Operation.REGISTER) in call(make_query(*range(1, 7))).fields
    assert call(make_batch_item(Operation.LOCATE, volume)).fields == ()
    template = make_attribute("Cryptographic Usage Mask", 2), make_attribute("Operation Policy Name", "default")
    (secret,) = call(
        kmip.make_register_item(kmip.PASSWORD, passphrase, *template, make_attribute("Name", "ab" * 64))
    ).fields
    assert call(make_batch_item(Operation.MODIFY_ATTRIBUTE, secret, volume)).fields == (secret, volume)
    assert call(make_batch_item(Operation.LOCATE, volume)).fields == (secret,)
    call(make_batch_item(Operation.ACTIVATE, secret))
    names = call(make_batch_item(Operation.GET_ATTRIBUTE_LIST, secret)).find_all(Tag.ATTRIBUTE_NAME)
    listed = kmip.read_attributes(call(make_batch_item(Operation.GET_ATTRIBUTES, secret, *names)))
    assert (listed["State"], len(listed)) == (State.ACTIVE, len(names))
    assert call(make_batch_item(Operation.GET, secret)).fields[-1] == kmip.PASSWORD.to_item(passphrase)
    call(kmip.make_revoke_item(secret.as_text()))
    call(make_batch_item(Operation.DESTROY, secret))


def test_replay_of_veeam(client):
    name = make_attribute("Name", "backup")
    assert client.locate(name) == []
    private, public = (field.as_text() for field in client.call(kmip.make_create_key_pair_item(name)).fields)
    for half in (private, public):
        client.apply(Operation.ACTIVATE, half)
        key_value = client.apply(Operation.GET, half).fields[-1].require(Tag.KEY_BLOCK).require(Tag.KEY_VALUE)
        assert [field.tag for field in key_value.fields] == [Tag.KEY_MATERIAL]
    # To restore a backup, Veeam asks the server to decrypt with OAEP and SHA-1, or else gets the private key.
    oaep = ttlv.build_enumeration_item(Tag.PADDING_METHOD, 2), ttlv.build_enumeration_item(Tag.HASHING_ALGORITHM, 4)
    decryption = (
        ttlv.build_structure_item(Tag.CRYPTOGRAPHIC_PARAMETERS, *oaep),
        ttlv.build_byte_string_item(Tag.DATA, bytes(256)),
    )
    assert (
        client.call_for_result_reason(make_batch_item(Operation.DECRYPT, make_unique_identifier(private), *decryption))
        == Reason.FEATURE_NOT_SUPPORTED
    )
    key = serialization.load_der_private_key(client.get(private), None).public_key()
    as_x509 = client.apply(Operation.GET, public, ttlv.build_enumeration_item(Tag.KEY_FORMAT_TYPE, KeyFormat.X_509))
    assert [client.get(public), kmip.read_material(as_x509)] == [
        key.public_bytes(serialization.Encoding.DER, key_format)
        for key_format in (serialization.PublicFormat.PKCS1, serialization.PublicFormat.SubjectPublicKeyInfo)
    ]
    assert [field.value for field in client.get_attributes(public, "Link")["Link"]] == [LinkType.PRIVATE_KEY, private]
    for half in (private, public):
        client.call(kmip.make_revoke_item(half))
        client.apply(Operation.DESTROY, half)


def test_replay_of_percona_mysql_which_pages_in_version_1_0(client):
    group = make_attribute("Object Group", "mysql")
    keys = [
        client.store(
            kmip.make_register_item(
                kmip.AES_256, bytes([number]) * 32, make_attribute("Name", f"INNODBKey-{number}"), group
            )
        )
        for number in range(18)
    ]
    client.apply(Operation.ACTIVATE, keys[17], version=V1_0)
    pages = [
        client.locate(
            *(
                ttlv.build_integer_item(Tag.MAXIMUM_ITEMS, 16),
                ttlv.build_integer_item(Tag.OFFSET_ITEMS, offset),
                SYMMETRIC_KEYS,
                group,
            ),
            version=V1_0,
            header=LIBKMIP_HEADER,
        )
        for offset in (0, 16, 18)
    ]
    assert pages == [keys[:16], keys[16:], []]
    assert client.get_attributes(keys[17], "Name")["Name"][0].as_text() == "INNODBKey-17"
    fetched = client.apply(Operation.GET, keys[17], version=V1_0, header=LIBKMIP_HEADER)
    assert fetched.fields[-1] == kmip.AES_256.to_item(bytes([17]) * 32)
    client.call(kmip.make_revoke_item(keys[17]), version=V1_0)
    client.apply(Operation.DESTROY, keys[17], version=V1_0)


def test_recorded_requests_of_pg_tde_and_percona_mysql(kmip_service, tmp_path):
    """A recorded ID stands for the object that was stored last."""
    lines = Path(__file__).with_name("libkmip_requests.txt").read_text().splitlines()
    recorded_ids, payloads, newest = {}, [], b""
    with KmipClient(add_client(kmip_service, "libkmip", tmp_path)) as client:
        for request in [bytes.fromhex(line) for line in lines if not line.startswith("#")]:
            recorded = KEY_ID_PATTERN.search(request)
            sent = request.replace(recorded[0], recorded_ids.setdefault(recorded[0], newest)) if recorded else request
            _, (result,) = kmip.decode_response(client.exchange(sent))
            assert result.reason is None, result.message
            payloads.append(result.payload)
            if ttlv.decode(request).require(Tag.BATCH_ITEM).require(Tag.OPERATION).value == Operation.REGISTER:
                newest = kmip.read_identifiers(result.payload)[0].encode()
    registered, located, fetched = payloads[:3]
    assert (located.fields, kmip.read_material(fetched)) == (registered.fields, b"0123456789abcdef")


def test_replay_of_rook_with_its_opaque_key(client):
    assert client.call(make_batch_item(Operation.DISCOVER_VERSIONS, V1_4.to_item())).fields == (V1_4.to_item(),)
    block = KeyBlock(ObjectType.SYMMETRIC_KEY, KeyFormat.OPAQUE, Algorithm.AES, 256)
    key = client.store(kmip.make_register_item(block, b"p" * 44, make_attribute("Cryptographic Usage Mask", 0x40)))
    (result,) = client.send(make_batch_item(Operation.GET, make_unique_identifier(key), item_id=bytes(range(16))))
    assert (result.item_id, result.payload.fields[-1]) == (bytes(range(16)), block.to_item(b"p" * 44))
    client.apply(Operation.DESTROY, key)


def test_replay_of_ceph_csi(client):
    key, data = client.store(kmip.make_create_item()), ttlv.build_byte_string_item(Tag.DATA, b"volume passphrase")
    algorithm = ttlv.build_enumeration_item(Tag.CRYPTOGRAPHIC_ALGORITHM, Algorithm.AES)
    parameters = kmip.make_cipher_parameters(CipherMode.CBC, Padding.PKCS5, algorithm)
    iv = ttlv.build_byte_string_item(Tag.IV_COUNTER_NONCE, bytes(range(16)))
    encrypted = client.apply(Operation.ENCRYPT, key, parameters, data, iv).require(Tag.DATA)
    assert client.apply(Operation.DECRYPT, key, parameters, encrypted, iv).fields == (make_unique_identifier(key), data)


def test_replay_of_fortigate_with_credentials_and_a_template_in_locate(client):
    keys = [client.store(kmip.make_create_item(make_attribute("Name", name))) for name in ("tunnel-1", "tunnel-2")]
    user = ttlv.build_structure_item(
        0x420025, ttlv.build_text_item(0x420099, "user"), ttlv.build_text_item(0x4200A1, "password")
    )
    authentication = ttlv.build_structure_item(
        0x42000C, ttlv.build_structure_item(0x420023, ttlv.build_enumeration_item(0x420024, 1), user)
    )
    header = [authentication, ttlv.build_boolean_item(0x420010, value=True)]  # Batch Order Option

    def send(operation, *payloads):
        items = [make_batch_item(operation, *fields, item_id=b"%d" % n) for n, fields in enumerate(payloads)]
        return [result.payload for result in client.send(*items, version=V1_0, header=header)]

    limit = ttlv.build_integer_item(Tag.MAXIMUM_ITEMS, 1)
    searches = [
        (limit, ttlv.build_structure_item(Tag.TEMPLATE_ATTRIBUTE, make_attribute("Name", name)))
        for name in ("tunnel-2", "tunnel", "tunnel-1")
    ]
    located = send(Operation.LOCATE, *searches)
    assert [kmip.read_identifiers(payload) for payload in located] == [keys[1:], [], keys[:1]]
    fetched = send(Operation.GET, *[[make_unique_identifier(key)] for key in keys])
    assert [kmip.read_material(payload) for payload in fetched] == [client.get(key) for key in keys]
    # The reference says that a tunnel which needs such a key does not work.
    hmac_sha_1 = kmip.make_create_item(algorithm=7, bits=160)
    assert client.call_for_result_reason(hmac_sha_1) == Reason.FEATURE_NOT_SUPPORTED


def test_a_disabled_key_is_located_and_described_but_not_returned(kmip_service, client):
    name = make_attribute("Name", "disabled")
    key = client.store(kmip.make_register_item(kmip.PASSWORD, b"secret", name))
    assert client.get_attributes(key)["Digest"][1].as_bytes() == sha256(b"secret")
    kmip_service.create_client().disable_key(KeyId=key)
    wait_until(
        lambda: (
            client.call_for_result_reason(make_batch_item(Operation.GET, make_unique_identifier(key)))
            == Reason.PERMISSION_DENIED
        )
    )
    assert client.locate(name) == [key]
    assert "Digest" not in client.get_attributes(key)


def test_an_administrators_deletion_of_an_object_in_use_is_shown_until_it_is_cancelled(kmip_service, files, client):
    def run(*command):
        result = run_keystead_command(*command, "--data", str(kmip_service.data), "--json")
        return json.loads(result.stdout)

    kms = kmip_service.create_client()
    used, revoked, destroyed = (client.store(kmip.make_create_item()) for _ in range(3))
    client.call(kmip.make_revoke_item(revoked))
    client.apply(Operation.DESTROY, destroyed)
    for key in (used, revoked):
        kms.schedule_key_deletion(KeyId=key)
    name = files.arn.rpartition("/")[2]
    assert [key["kmip_client"] for key in run("key", "list", used)] == [name]
    (warning,) = [text for text in run("status")["warnings"] if f"{name} may still need are pending deletion" in text]
    assert f": aws kms cancel-key-deletion --key-id {used} && keystead key enable {used} --data " in warning
    kms.cancel_key_deletion(KeyId=used)
    run("key", "enable", used)
    assert kms.describe_key(KeyId=used)["KeyMetadata"]["Enabled"]
    assert not any(name in text for text in run("status")["warnings"])


def test_the_largest_value_is_stored_and_a_fifth_name_is_rejected(client):
    value = b"v" * creation.MAX_KEY_MATERIAL_BYTES
    key = client.store(
        kmip.make_register_item(kmip.PASSWORD, value, *[make_attribute("Name", letter * 256) for letter in "abcd"])
    )
    assert client.get(key) == value
    assert (
        client.call_for_result_reason(
            make_batch_item(Operation.ADD_ATTRIBUTE, make_unique_identifier(key), make_attribute("Name", "e"))
        )
        == Reason.INVALID_FIELD
    )
    for name in ("", "e" * 257):
        assert (
            client.call_for_result_reason(kmip.make_create_item(make_attribute("Name", name))) == Reason.INVALID_FIELD
        )
        assert client.locate(make_attribute("Name", name)) == []


def test_concurrent_changes_of_one_object_are_all_kept(files, client):
    key, names = client.store(kmip.make_create_item()), [f"x-{number}" for number in range(4)]

    def add(name):
        with KmipClient(files) as other:
            other.apply(Operation.ADD_ATTRIBUTE, key, make_attribute(name, "a"))

    with ThreadPoolExecutor(len(names)) as threads:
        list(threads.map(add, names))
    assert list(client.get_attributes(key, *names)) == names
