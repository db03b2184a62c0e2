"""botocore works with Keystead if AWS's model of KMS names Smithy RPC v2 CBOR as its protocol."""

from contextlib import suppress
from datetime import UTC, datetime, timedelta

import botocore.session
import pytest
from botocore.exceptions import ClientError
from cryptography.hazmat.primitives.asymmetric.padding import MGF1, OAEP
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import load_der_public_key

from keystead.core.protocols.aws_json.tagging import MAX_RESOURCES_PER_PAGE
from tests.acceptance.probes import wait_until
from tests.acceptance.service import run_keystead_command, running_keystead

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("cbor")]


@pytest.fixture(scope="module")
def service(tmp_path_factory):
    with running_keystead(tmp_path_factory.mktemp("cbor") / "data", "--region=us-east-1", "--region=eu-west-1") as up:
        yield up


def create_client(service, name="kms", secret=None):
    """Return a client that sends CBOR, and accepts nothing else."""
    session = botocore.session.get_session()  # a new one, with its own copy of the model
    session.get_service_data(name)["metadata"].update(protocol="smithy-rpc-v2-cbor", protocols=["smithy-rpc-v2-cbor"])
    client = session.create_client(
        name,
        endpoint_url=service.endpoint,
        region_name="us-east-1",
        aws_access_key_id=service.environment["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=secret or service.environment["AWS_SECRET_ACCESS_KEY"],
    )

    def require_cbor(http_response, **_):
        assert http_response.headers["smithy-protocol"] == "rpc-v2-cbor"
        assert http_response.headers.get("Content-Type") == ("application/cbor" if http_response.content else None)

    client.meta.events.register("after-call", require_cbor)
    return client


def test_both_protocols_see_the_same_keys_and_ciphertexts(service):
    cbor, in_json, context = create_client(service), service.create_client(), {"é": "\x01"}
    created = cbor.create_key(MultiRegion=True, Tags=[{"TagKey": "a", "TagValue": ""}])["KeyMetadata"]
    key = created["KeyId"]
    assert created == in_json.describe_key(KeyId=key)["KeyMetadata"]
    encrypted = cbor.encrypt(KeyId=key, Plaintext=bytes(range(256)), EncryptionContext=context)
    decrypted = in_json.decrypt(CiphertextBlob=encrypted["CiphertextBlob"], EncryptionContext=context)
    assert decrypted["Plaintext"] == bytes(range(256))
    made = cbor.generate_data_key(KeyId=key, NumberOfBytes=32)
    assert cbor.decrypt(CiphertextBlob=made["CiphertextBlob"])["Plaintext"] == made["Plaintext"]
    cbor.create_grant(KeyId=key, GranteePrincipal="arn:aws:iam::000000000000:root", Operations=["Decrypt"])
    assert cbor.list_grants(KeyId=key)["Grants"] == in_json.list_grants(KeyId=key)["Grants"]
    assert cbor.replicate_key(KeyId=key, ReplicaRegion="eu-west-1")["ReplicaKeyMetadata"]["KeyId"] == key
    assert cbor.describe_custom_key_stores()["CustomKeyStores"] == []
    cbor.disable_key(KeyId=key)
    with pytest.raises(cbor.exceptions.DisabledException, match="is disabled"):
        cbor.encrypt(KeyId=key, Plaintext=b"x")
    shown = run_keystead_command("audit", "show", f"--data={service.data}", "--operation=Encrypt")
    assert encrypted["ResponseMetadata"]["RequestId"] in shown.stdout


def test_a_timestamp_in_a_request_arrives(service):
    cbor, valid_to = create_client(service), datetime.now(UTC).replace(microsecond=0) + timedelta(days=2)
    key = cbor.create_key(Origin="EXTERNAL")["KeyMetadata"]["KeyId"]
    offer = cbor.get_parameters_for_import(
        KeyId=key, WrappingAlgorithm="RSAES_OAEP_SHA_256", WrappingKeySpec="RSA_2048"
    )
    wrapped = load_der_public_key(offer["PublicKey"]).encrypt(bytes(32), OAEP(MGF1(SHA256()), SHA256(), None))
    cbor.import_key_material(
        KeyId=key, ImportToken=offer["ImportToken"], EncryptedKeyMaterial=wrapped, ValidTo=valid_to
    )
    assert cbor.describe_key(KeyId=key)["KeyMetadata"]["ValidTo"] == valid_to


def test_keys_are_found_by_tag_and_errors_have_their_types(service):
    arn = service.create_client().create_key(Tags=[{"TagKey": "team", "TagValue": "red"}])["KeyMetadata"]["Arn"]
    tagging = create_client(service, "resourcegroupstaggingapi")
    found = tagging.get_resources(TagFilters=[{"Key": "team"}])["ResourceTagMappingList"]
    assert found == [{"ResourceARN": arn, "Tags": [{"Key": "team", "Value": "red"}]}]
    with pytest.raises(tagging.exceptions.InvalidParameterException, match="between 1 and 100"):
        tagging.get_resources(ResourcesPerPage=MAX_RESOURCES_PER_PAGE + 1)
    with pytest.raises(ClientError, match="only GetResources is supported"):
        tagging.get_tag_keys()
    with pytest.raises(ClientError, match="InvalidSignatureException"):
        create_client(service, secret="wrong").list_keys()


@pytest.mark.real_processes("coordinator")
def test_the_level_is_learned_from_the_database_if_the_file_stays_behind(tmp_path):
    """In a front end's pod, the file keeps the level of the first installation."""
    with running_keystead(tmp_path / "data") as service:
        file, coordinator = service.data / "domain/format-level", service.find_process("coordinator")
        cbor = create_client(service)

        def is_served():
            with suppress(ClientError):
                return cbor.list_keys()["Keys"] == []

        coordinator.suspend()
        try:
            file.write_text("11")
            wait_until(is_served)
            assert file.read_text() == "11"
        finally:
            coordinator.resume()
