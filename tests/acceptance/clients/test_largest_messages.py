"""The memory budget of each listener has room for its largest legitimate requests and responses."""

import filecmp
import json
import os
import shutil
import ssl
import subprocess
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection, HTTPSConnection
from ipaddress import ip_address
from urllib.parse import urlsplit
from urllib.request import HTTPSHandler, build_opener

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from cryptography import x509

from keystead.core.identities.operations.paging import MAX_PAGE_BYTES
from keystead.core.identities.principals import MAX_TOTAL_POLICY_BYTES
from keystead.core.kmip import creation, messages
from keystead.core.kmip.constants import Operation
from keystead.core.objects.layout import MAX_PARTS
from keystead.core.protocols.aws_json.constraints import MAX_REQUEST_BODY_BYTES
from tests import kmip_messages as kmip
from tests.acceptance.floods import MIB, read_peak_mib
from tests.acceptance.kmip_client import KmipClient
from tests.acceptance.kmip_setup import KMIP_OPTIONS, add_client
from tests.acceptance.service import call_extension_operation, run_aws_command, running_keystead
from tests.certificates import LOCALHOST, create_localhost_certificate
from tests.effort import choose_repetitions

pytestmark = [
    pytest.mark.slow,
    pytest.mark.real_processes("storage"),
    pytest.mark.xdist_group("largest_messages"),
    pytest.mark.timeout(900),
]
OBJECT_MIB = choose_repetitions(136, 1024)
"""More than half of the storage service's budget for callers."""


@pytest.fixture(scope="module", params=["plain", "tls"])
def installation(request, tmp_path_factory):
    directory = tmp_path_factory.mktemp("largest")
    options = ["--identity", "--identity-port", "0", "--storage", "--storage-port", "0", *KMIP_OPTIONS]
    certificate, key = create_localhost_certificate(directory, LOCALHOST, x509.IPAddress(ip_address("127.0.0.1")))
    if request.param == "tls":
        options += ["--tls-cert", str(certificate), "--tls-key", str(key)]
    with running_keystead(directory / "data", *options) as service:
        service.environment = {**service.environment, "AWS_CA_BUNDLE": str(certificate)}
        connect(service, "s3").create_bucket(Bucket="bucket")
        yield service
        for log in (service.data / "logs").glob("*.log"):
            assert "connection_evicted" not in log.read_text()
    shutil.rmtree(directory)  # the store keeps gigabytes of deleted objects


def connect(service, api, **config):
    """Return a client without retries, which would hide a closed connection."""
    environment = service.environment
    return boto3.client(
        api,
        environment["AWS_DEFAULT_REGION"],
        endpoint_url=environment[f"AWS_ENDPOINT_URL_{api.upper()}"],
        aws_access_key_id=environment["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=environment["AWS_SECRET_ACCESS_KEY"],
        verify=environment["AWS_CA_BUNDLE"],
        config=Config(retries={"total_max_attempts": 1}, **config),
    )


def transfer_with_aws(service, sent, received):
    for source, target in ((sent, "s3://bucket/a"), ("s3://bucket/a", "s3://bucket/b"), ("s3://bucket/b", received)):
        ended = run_aws_command(service, "cp", "--only-show-errors", source, target, of="s3")
        assert ended.returncode == 0, ended.stderr


def transfer_with_boto3(service, sent, received):
    s3 = connect(service, "s3")
    s3.upload_file(sent, "bucket", "a")
    with ThreadPoolExecutor(8) as pool:
        heads = list(pool.map(lambda _: s3.head_object(Bucket="bucket", Key="a"), range(8)))
    assert {head["ContentLength"] for head in heads} == {OBJECT_MIB * MIB}
    assert s3.copy_object(Bucket="bucket", Key="b", CopySource="bucket/a")["CopyObjectResult"]["ETag"]
    s3.download_file("bucket", "b", received)


def transfer_in_single_requests(service, sent, received):
    s3, copy = connect(service, "s3"), {"Bucket": "bucket", "Key": "b"}
    with open(sent, "rb") as body:  # noqa: PTH123 - the other clients take names
        s3.put_object(Bucket="bucket", Key="a", Body=body)
    upload = s3.create_multipart_upload(**copy)["UploadId"]
    etag = s3.upload_part_copy(**copy, UploadId=upload, PartNumber=1, CopySource="bucket/a")["CopyPartResult"]["ETag"]
    s3.complete_multipart_upload(**copy, UploadId=upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    with open(received, "wb") as file:  # noqa: PTH123 - as above
        file.writelines(s3.get_object(**copy)["Body"].iter_chunks(MIB))


def run_client(service, *command):
    environment = {"PATH": os.environ["PATH"], "HOME": str(service.data.parent), **service.environment}
    environment["AWS_EC2_METADATA_DISABLED"] = "true"
    environment["SSL_CERT_FILE"] = environment.pop("AWS_CA_BUNDLE")  # with which rclone 1.60 does not start
    subprocess.run(command, check=True, env=environment)


def transfer_with_rclone(service, sent, received):
    options = ("--s3-provider=Other", "--s3-env-auth", f"--s3-endpoint={service.environment['AWS_ENDPOINT_URL_S3']}")
    for source, target in ((sent, ":s3:bucket/a"), (":s3:bucket/a", ":s3:bucket/b"), (":s3:bucket/b", received)):
        run_client(service, "rclone", *options, "copyto", source, target)


def transfer_with_s3cmd(service, sent, received):
    url = urlsplit(service.environment["AWS_ENDPOINT_URL_S3"])
    options = (f"--host={url.netloc}", f"--host-bucket={url.netloc}", "--ssl" if url.scheme == "https" else "--no-ssl")
    run_client(service, "s3cmd", *options, "put", sent, "s3://bucket/a")
    run_client(service, "s3cmd", *options, "cp", "s3://bucket/a", "s3://bucket/b")
    run_client(service, "s3cmd", *options, "get", "s3://bucket/b", received)


SOAK_TRANSFERS = (transfer_with_aws, transfer_in_single_requests, transfer_with_rclone, transfer_with_s3cmd)


@pytest.mark.parametrize(
    "transfer", [transfer_with_boto3, *(pytest.param(other, marks=pytest.mark.soak) for other in SOAK_TRANSFERS)]
)
def test_a_client_with_its_defaults_uploads_copies_and_downloads_a_large_object(installation, transfer, tmp_path):
    sent, received = tmp_path / "sent", tmp_path / "received"
    with sent.open("wb") as file:
        file.writelines(os.urandom(MIB) for _ in range(OBJECT_MIB))
    transfer(installation, str(sent), str(received))
    assert filecmp.cmp(sent, received, shallow=False)
    assert read_peak_mib(installation.find_process("storage").pid) < 256
    for path, key in ((sent, "a"), (received, "b")):
        path.unlink()
        connect(installation, "s3").delete_object(Bucket="bucket", Key=key)


def test_a_client_that_sends_a_refused_upload_without_waiting_learns_the_reason(installation):
    url = urlsplit(installation.environment["AWS_ENDPOINT_URL_S3"])
    tls = ssl.create_default_context(cafile=installation.environment["AWS_CA_BUNDLE"])
    client = HTTPSConnection(url.netloc, context=tls) if url.scheme == "https" else HTTPConnection(url.netloc)
    with closing(client):
        client.request("PUT", "/bucket/unsigned", bytes(48 * MIB))
        assert b"AccessDenied" in client.getresponse().read()


def test_the_longest_list_of_parts_is_read(installation):
    s3, where = connect(installation, "s3"), {"Bucket": "bucket", "Key": "parts"}
    upload = s3.create_multipart_upload(**where)["UploadId"]
    part = {"ETag": f'"{"0" * 32}"', "ChecksumSHA256": b64encode(bytes(32)).decode()}
    parts = [{"PartNumber": number + 1, **part} for number in range(MAX_PARTS)]
    with pytest.raises(ClientError, match="parts could not be found"):
        s3.complete_multipart_upload(**where, UploadId=upload, MultipartUpload={"Parts": parts})


@pytest.mark.soak
def test_a_full_page_of_the_longest_names_is_listed_and_deleted(installation):
    s3, names = connect(installation, "s3"), [f"{number:04}" + "é" * 510 for number in range(1_000)]
    for name in names:
        s3.put_object(Bucket="bucket", Key=name)
    assert [entry["Key"] for entry in s3.list_objects_v2(Bucket="bucket")["Contents"]] == names
    deleted = s3.delete_objects(Bucket="bucket", Delete={"Objects": [{"Key": name} for name in names]})
    assert len(deleted["Deleted"]) == len(names)


def test_the_front_end_serves_the_largest_batches(installation, monkeypatch):
    tls = ssl.create_default_context(cafile=installation.environment["AWS_CA_BUNDLE"])
    monkeypatch.setattr("urllib.request._opener", build_opener(HTTPSHandler(context=tls)))
    key = connect(installation, "kms").create_key()["KeyMetadata"]["Arn"]
    item = {"Plaintext": b64encode(bytes(4096)).decode()}
    for operation, members in {
        "EncryptBatch": {"Items": [item] * (MAX_REQUEST_BODY_BYTES // len(json.dumps([item])))},
        "GenerateDataKeyBatch": {"NumberOfBytes": 1024, "Items": [{}] * 1_000},
    }.items():
        request = {"KeyId": key, **members}
        answer = call_extension_operation(installation.endpoint, installation.environment, operation, request)
        assert json.dumps(answer).count("CiphertextBlob") == len(members["Items"])


def test_the_identity_service_serves_the_longest_policy_and_a_full_page(installation):
    iam = connect(installation, "iam")
    statement = {"Sid": "a" * 1_800, "Effect": "Allow", "Principal": {"AWS": "0" * 12}, "Action": "sts:AssumeRole"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    iam.create_role(RoleName="padded", AssumeRolePolicyDocument=policy.ljust(MAX_TOTAL_POLICY_BYTES, "\n"))
    for number in range(MAX_PAGE_BYTES // 2_800):
        iam.create_role(RoleName=f"role-{number}", AssumeRolePolicyDocument=policy, Description="&" * 1_000)
    assert iam.list_roles(MaxItems=1_000)["IsTruncated"]


def test_the_kmip_service_serves_full_batches_of_the_largest_objects(installation, tmp_path):
    value = b"v" * creation.MAX_KEY_MATERIAL_BYTES
    register = kmip.make_register_item(kmip.PASSWORD, value)
    with KmipClient(add_client(installation, "client", tmp_path / "client")) as client:
        stored = client.send(*[register] * (messages.MAX_REQUEST_BYTES // len(kmip.encode_request(register))))
        (identifier,) = kmip.read_identifiers(stored[-1].payload)
        get = kmip.make_batch_item(Operation.GET, kmip.make_unique_identifier(identifier))
        fetched = client.send(*[get] * messages.MAX_BATCH_ITEMS)
    assert [kmip.read_material(result.payload) for result in fetched] == [value] * messages.MAX_BATCH_ITEMS
