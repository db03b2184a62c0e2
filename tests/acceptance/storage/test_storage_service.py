"""The storage service with boto3, in front of a real object store that may lie."""

import gzip
import http.client
import io
import json
import os
import socket
import subprocess
import threading
import tomllib
import urllib.error
import urllib.request
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from hashlib import sha256
from itertools import count
from urllib.parse import unquote, urlsplit
from zlib import crc32

import boto3
import pytest
from boto3.s3.transfer import TransferConfig
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError, HTTPClientError

from keystead.core.objects.data_keys import StoredDataKey
from keystead.core.objects.layout import compute_object_size
from keystead.host.object_store import _PORT_OPTIONS, find_seaweedfs_executable
from keystead.identifiers import AccountId, Region
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.segment_cipher import SegmentCipher, generate_stream_header
from tests.acceptance.principal_clients import run_principal_command
from tests.acceptance.probes import wait_until
from tests.acceptance.s3_model.targets import reclaim_space
from tests.acceptance.service import SHREDDABLE_POLICY, call_extension_operation, run_keystead_command
from tests.acceptance.storage.direct_access import create_object_store_client

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("storage")]

BUCKET_NUMBERS = count(1)
MEBIBYTE = 1024 * 1024
MULTIPART_CONFIG = TransferConfig(multipart_threshold=5 * MEBIBYTE, multipart_chunksize=5 * MEBIBYTE, max_concurrency=4)
SECRET = b"nobody else may read this, neither on disk nor on its way there"


@pytest.fixture
def bucket(storage):
    """Return the name of a new bucket."""
    name = f"documents-{next(BUCKET_NUMBERS)}"
    storage.create_s3_client().create_bucket(Bucket=name)
    return name


def get_error_code(call, **arguments):
    """Return the error code of a call that fails."""
    with pytest.raises(ClientError) as refused:
        call(**arguments)
    return refused.value.response["Error"]["Code"]


@pytest.mark.parametrize("size", [0, 1, 65_480, 65_481, 1_000_003])
def test_an_object_comes_back_as_it_was(storage, bucket, size):
    """With what describes it, whole and in ranges."""
    client, body = storage.create_s3_client(), os.urandom(size)
    described = {"ContentType": "text/x", "Metadata": {"color": "blue"}, "CacheControl": "no-cache"}
    client.put_object(Bucket=bucket, Key="key", Body=body, **described)
    answer = client.get_object(Bucket=bucket, Key="key")
    assert answer["Body"].read() == body
    assert {name: answer[name] for name in described} == described
    assert client.head_object(Bucket=bucket, Key="key")["ContentLength"] == size
    for text, wanted in (("0-0", body[:1]), (f"{size // 2}-", body[size // 2 :]), ("-7", body[-7:])):
        if size:
            part = client.get_object(Bucket=bucket, Key="key", Range=f"bytes={text}")
            assert (part["Body"].read(), part["ResponseMetadata"]["HTTPStatusCode"]) == (wanted, 206)
    assert get_error_code(client.get_object, Bucket=bucket, Key="key", Range=f"bytes={size}-") == "InvalidRange"


@pytest.mark.parametrize("size", [10 * MEBIBYTE, 10 * MEBIBYTE + 1])
def test_large_objects_are_transferred_in_parts(storage, bucket, size):
    """Parallel, with a last part of any size; copies in parts too."""
    client, body = storage.create_s3_client(), os.urandom(size)
    client.upload_fileobj(io.BytesIO(body), bucket, "large", Config=MULTIPART_CONFIG)
    client.copy({"Bucket": bucket, "Key": "large"}, bucket, "copy", Config=MULTIPART_CONFIG)
    for key in ("large", "copy"):
        received = io.BytesIO()
        client.download_fileobj(bucket, key, received, Config=MULTIPART_CONFIG)
        assert received.getvalue() == body
    listed = client.list_objects_v2(Bucket=bucket)["Contents"]
    assert [(one["Key"], one["Size"]) for one in listed] == [("copy", size), ("large", size)]


def test_an_object_can_be_read_part_by_part(storage, bucket):
    """As some clients download, which learn the number of parts from the first one."""
    client, body, where = storage.create_s3_client(), os.urandom(11 * MEBIBYTE), {"Bucket": bucket, "Key": "key"}
    client.upload_fileobj(io.BytesIO(body), bucket, "key", Config=MULTIPART_CONFIG)
    first = client.get_object(**where, PartNumber=1)
    assert first["ContentRange"] == f"bytes 0-{5 * MEBIBYTE - 1}/{len(body)}"
    others = [client.get_object(**where, PartNumber=number) for number in range(2, first["PartsCount"] + 1)]
    assert b"".join(part["Body"].read() for part in (first, *others)) == body
    described = client.head_object(**where, PartNumber=3)
    assert (described["ContentLength"], described["PartsCount"]) == (MEBIBYTE, 3)
    told = client.get_object_attributes(**where, ObjectAttributes=["ObjectSize", "ObjectParts"])
    assert (told["ObjectSize"], [part["Size"] for part in told["ObjectParts"]["Parts"]][2]) == (len(body), MEBIBYTE)
    assert get_error_code(client.get_object, **where, PartNumber=4) == "InvalidPartNumber"
    assert get_error_code(client.get_object, **where, PartNumber=1, Range="bytes=0-1") == "InvalidRequest"
    for content in (b"at once", b""):
        client.put_object(**where, Body=content)
        assert client.get_object(**where, PartNumber=1)["Body"].read() == content
        assert client.head_object(**where, PartNumber=1)["ContentLength"] == len(content)


def test_unusual_object_keys_are_preserved_and_listed_in_order(storage, bucket):
    """Also those that an object store would take for folders; listings have them in order, page by page."""
    client = storage.create_s3_client()
    keys = sorted(
        ["a", "a/", "a//b", "a/b", "a-b", "a.b", "../x", "./x", "[", "\\", "ü/é", "x y+z", "z/1", "z/2"], key=str.encode
    )
    for key in keys:
        client.put_object(Bucket=bucket, Key=key, Body=key.encode())
    assert [client.get_object(Bucket=bucket, Key=key)["Body"].read().decode() for key in keys] == keys
    for version in ("list_objects", "list_objects_v2"):
        pages = client.get_paginator(version).paginate(Bucket=bucket, PaginationConfig={"PageSize": 3})
        assert [one["Key"] for page in pages for one in page.get("Contents", ())] == keys
    pages = list(
        client.get_paginator("list_objects_v2").paginate(Bucket=bucket, Delimiter="/", PaginationConfig={"PageSize": 2})
    )
    folders = [one["Prefix"] for page in pages for one in page.get("CommonPrefixes", ())]
    assert folders == ["../", "./", "a/", "z/", "ü/"]
    assert [one["Key"] for page in pages for one in page.get("Contents", ())] == [key for key in keys if "/" not in key]


def test_versions_and_uploads_can_have_keys_with_characters_invalid_in_xml(storage, bucket):
    """The object store shows all of these alike, and a page that ended with one would skip others."""
    s3 = storage.create_s3_client()
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    names = ["a\x01\x1f", "a\x01\x1f", "a\x07", "a\t", "a\x1b/b", "ab", "a\ufffd", "a\uffff", "b"]
    versions = [(name, s3.put_object(Bucket=bucket, Key=name, Body=b"")["VersionId"]) for name in names]
    uploads = [(name, s3.create_multipart_upload(Bucket=bucket, Key=name)["UploadId"]) for name in names]
    paging = {"Bucket": bucket, "PaginationConfig": {"PageSize": 3}}
    listed = s3.get_paginator("list_object_versions").paginate(**paging).search("Versions[].[Key, VersionId]")
    versions.reverse()  # newest first
    assert [*map(tuple, listed)] == sorted(versions, key=lambda one: one[0])
    begun = s3.list_multipart_uploads(Bucket=bucket, EncodingType="url")["Uploads"]
    assert [(unquote(one["Key"]), one["UploadId"]) for one in begun] == sorted(uploads)


def test_nothing_that_clients_send_is_logged(storage):
    """Also if it is not HTTP, or ends in the middle."""
    log = storage.data / "logs" / "storage.log"
    before = log.stat().st_size
    address = urlsplit(storage.create_s3_client().meta.endpoint_url)
    for sent in (b"secret\r\n\r\n", b"PUT /b/k HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\nsecret\r\n"):
        with socket.create_connection((address.hostname, address.port), 30) as connection:
            connection.sendall(sent)
            while connection.recv(4096):
                pass
    assert log.stat().st_size == before


def test_a_bucket_is_deleted_when_no_version_is_left(storage, bucket):
    """Those of deleted objects could still be restored."""
    client = storage.create_s3_client()
    client.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    client.put_object(Bucket=bucket, Key="key", Body=b"precious")
    client.delete_object(Bucket=bucket, Key="key")
    assert get_error_code(client.delete_bucket, Bucket=bucket) == "BucketNotEmpty"
    found = client.list_object_versions(Bucket=bucket)
    for one in found["Versions"] + found["DeleteMarkers"]:
        client.delete_object(Bucket=bucket, Key="key", VersionId=one["VersionId"])
    client.delete_bucket(Bucket=bucket)
    assert bucket not in [one["Name"] for one in client.list_buckets()["Buckets"]]


def test_the_object_store_carries_out_lifecycle_rules(storage, bucket):
    """With the very commands that it runs once an hour."""
    client, folder = storage.create_s3_client(), storage.data / "object-store"
    for key in ("old/key", "new"):
        client.put_object(Bucket=bucket, Key=key, Body=b"x")
    rule = {"Status": "Enabled", "Filter": {"Prefix": "old/"}, "Expiration": {"Date": datetime(2026, 1, 1, tzinfo=UTC)}}
    client.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
    commands = tomllib.loads((folder / "master.toml").read_text())["master"]["maintenance"]["scripts"]
    ports = dict(zip(_PORT_OPTIONS, json.loads((folder / "ports.json").read_text()), strict=True))
    master, filer = (f"127.0.0.1:{ports[f'{one}.port']}.{ports[f'{one}.port.grpc']}" for one in ("master", "filer"))
    weed = (find_seaweedfs_executable(), f"-config_dir={folder}", "shell", f"-master={master}", f"-filer={filer}")
    subprocess.run(weed, input=f"lock\n{commands}unlock\n".encode(), cwd=storage.data, check=True, timeout=60)
    assert [one["Key"] for one in client.list_objects_v2(Bucket=bucket)["Contents"]] == ["new"]


def test_versioning_tags_and_conditional_requests_work_through_the_object_store(storage, bucket):
    """The service adds and hides its own."""
    client = storage.create_s3_client()
    client.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    first = client.put_object(Bucket=bucket, Key="key", Body=b"one", Tagging="mine=1")["VersionId"]
    client.put_object(Bucket=bucket, Key="key", Body=b"second")
    assert client.get_object(Bucket=bucket, Key="key", VersionId=first)["Body"].read() == b"one"
    assert client.get_object_tagging(Bucket=bucket, Key="key", VersionId=first)["TagSet"] == [
        {"Key": "mine", "Value": "1"}
    ]
    assert [one["Size"] for one in client.list_object_versions(Bucket=bucket)["Versions"]] == [6, 3]
    assert (
        get_error_code(client.put_object, Bucket=bucket, Key="key", Body=b"x", IfNoneMatch="*") == "PreconditionFailed"
    )
    assert get_error_code(client.put_object, Bucket=bucket, Key="key", Body=b"x", Tagging="keystead=x") == "InvalidTag"
    assert client.delete_object(Bucket=bucket, Key="key")["DeleteMarker"]
    assert get_error_code(client.get_object, Bucket=bucket, Key="key") == "NoSuchKey"


def test_a_legal_hold_applies_to_a_single_object(storage):
    """And not its bucket. Descriptions in any language come back, also from a copy."""
    client, bucket = storage.create_s3_client(), f"documents-{next(BUCKET_NUMBERS)}"
    client.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    where, named = {"Bucket": bucket, "Key": "a/key"}, 'attachment; filename="voilà"'
    client.put_object(**where, Body=b"x", ContentDisposition=named)
    client.put_object_legal_hold(**where, LegalHold={"Status": "ON"})
    assert client.get_object_legal_hold(**where)["LegalHold"] == {"Status": "ON"}
    client.copy_object(Bucket=bucket, Key="copy", CopySource=where)
    copied = client.head_object(Bucket=bucket, Key="copy")
    assert copied["ContentDisposition"].encode("latin-1").decode() == named
    client.put_object_legal_hold(**where, LegalHold={"Status": "OFF"})


def test_a_retention_ends_early_only_with_the_governance_bypass(storage):
    """With the permission for it, for one object and for many."""
    client, bucket = storage.create_s3_client(), f"documents-{next(BUCKET_NUMBERS)}"
    client.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    until = datetime.now(UTC) + timedelta(hours=1)
    where = {"Bucket": bucket, "Key": "key"}
    locked = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": until}
    versions = [client.put_object(**where, Body=b"x", **locked)["VersionId"] for _ in range(2)]
    sooner = {"Retention": {"Mode": "GOVERNANCE", "RetainUntilDate": until - timedelta(minutes=30)}}
    assert get_error_code(client.put_object_retention, **where, VersionId=versions[0], **sooner) == "AccessDenied"
    client.put_object_retention(**where, VersionId=versions[0], **sooner, BypassGovernanceRetention=True)
    listed = {"Bucket": bucket, "Delete": {"Objects": [{"Key": "key", "VersionId": one} for one in versions]}}
    assert len(client.delete_objects(**listed)["Errors"]) == 2
    assert len(client.delete_objects(**listed, BypassGovernanceRetention=True)["Deleted"]) == 2


def test_etags_work_in_conditions_and_are_not_md5_digests(storage, bucket):
    """Clients would compare it with that of the content, and take the object for damaged."""
    client, where = storage.create_s3_client(), {"Bucket": bucket, "Key": "key"}
    etag = client.put_object(**where, Body=b"one")["ETag"]
    assert "-" in etag
    copied = client.copy_object(Bucket=bucket, Key="copy", CopySource=where, CopySourceIfMatch=etag)
    assert "-" in copied["CopyObjectResult"]["ETag"]
    unless = {"CopySource": where, "CopySourceIfNoneMatch": etag}
    assert get_error_code(client.copy_object, Bucket=bucket, Key="copy", **unless) == "PreconditionFailed"
    listed = {one["Key"]: one["ETag"] for one in client.list_objects_v2(Bucket=bucket)["Contents"]}
    assert listed == {"key": etag, "copy": copied["CopyObjectResult"]["ETag"]}
    assert client.get_object(**where, IfMatch=etag)["ETag"] == etag
    assert get_error_code(client.get_object, **where, IfNoneMatch=etag) == "304"
    newer = client.put_object(**where, Body=b"two", IfMatch=etag)["ETag"]
    assert get_error_code(client.put_object, **where, Body=b"three", IfMatch=etag) == "PreconditionFailed"
    deleted = client.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "key", "ETag": newer}]})
    assert [one["Key"] for one in deleted["Deleted"]] == ["key"]


@pytest.mark.parametrize("encoding", ["gzip", "deflate", "br"])
def test_compressed_content_stays_compressed(storage, bucket, encoding):
    """Its encoding describes the object, and is nothing that the service has to undo."""
    client, where = storage.create_s3_client(), {"Bucket": bucket, "Key": "key"}
    for body in (gzip.compress(b"text " * 1000), b"of another encoding"):
        client.put_object(**where, Body=body, ContentEncoding=encoding)
        answer = client.get_object(**where)
        assert (answer["Body"].read(), answer["ContentEncoding"]) == (body, encoding)


def test_a_wrong_checksum_stores_nothing(storage, bucket):
    """The object would otherwise be there before the mistake shows."""
    client = storage.create_s3_client()
    wrong = {"ContentMD5": "XUFAKrxLKna5cZ2REBfFkg=="}
    assert get_error_code(client.put_object, Bucket=bucket, Key="key", Body=b"not hello", **wrong) == "BadDigest"
    assert get_error_code(client.get_object, Bucket=bucket, Key="key") == "NoSuchKey"


def put_by_url(storage, where, body, **signed):
    """Upload by a presigned URL that has these parameters, as other SDKs sign it; return the status."""
    client = storage.create_s3_client(signature_version="s3v4")
    client.meta.events.register("before-sign.s3.PutObject", lambda request, **_: request.params.update(signed))
    url = client.generate_presigned_url("put_object", where)
    try:
        with urllib.request.urlopen(urllib.request.Request(url, data=body, method="PUT")) as answer:  # noqa: S310
            return answer.status
    except urllib.error.HTTPError as error:
        return error.status


def test_a_presigned_url_can_be_restricted_to_specific_content(storage, bucket):
    """The SDKs for Go and JavaScript sign its checksum there, and that of nothing if they do not know the content."""
    where, checksum = {"Bucket": bucket, "Key": "key"}, b64encode(sha256(b"this").digest()).decode()
    assert put_by_url(storage, where, b"other", **{"X-Amz-Checksum-Sha256": checksum}) == 400
    assert get_error_code(storage.create_s3_client().get_object, **where) == "NoSuchKey"
    assert put_by_url(storage, where, b"this", **{"X-Amz-Checksum-Sha256": checksum}) == 200
    unknown = {"x-amz-checksum-crc32": "AAAAAA==", "x-amz-sdk-checksum-algorithm": "CRC32"}
    assert put_by_url(storage, where, b"anything", **unknown) == 200


def test_a_client_that_disconnects_stores_nothing(storage, bucket):
    """Half of an object is none."""
    where = {"Bucket": bucket, "Key": "key"}
    url = urlsplit(storage.create_s3_client(signature_version="s3v4").generate_presigned_url("put_object", where))
    connection = http.client.HTTPConnection(url.netloc)
    connection.putrequest("PUT", f"{url.path}?{url.query}")
    connection.putheader("Content-Length", str(MEBIBYTE))
    connection.endheaders(b"x" * (MEBIBYTE // 2))
    connection.close()
    assert get_error_code(storage.create_s3_client().get_object, **where) == "NoSuchKey"


def test_a_bucket_can_be_in_the_host_name(storage, bucket):
    """As clients write it for every endpoint that has a name."""
    port = urlsplit(storage.environment["AWS_ENDPOINT_URL_S3"]).port
    storage.create_s3_client().put_object(Bucket=bucket, Key="a/key", Body=SECRET)
    client = boto3.client(
        "s3",
        endpoint_url=f"http://localhost:{port}",
        region_name="us-east-1",
        aws_access_key_id=storage.environment["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=storage.environment["AWS_SECRET_ACCESS_KEY"],
        config=Config(signature_version="s3v4", s3={"addressing_style": "virtual"}),
    )
    url = urlsplit(client.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "a/key"}))
    assert url.hostname == f"{bucket}.localhost"
    connection = http.client.HTTPConnection("127.0.0.1", port)
    connection.request("GET", f"{url.path}?{url.query}", headers={"Host": url.netloc})
    assert connection.getresponse().read() == SECRET
    connection.close()


def test_cross_origin_requests_follow_the_cors_rules_of_the_bucket(storage, bucket):
    """Their first request has no signature. Without rules, nobody may."""
    client, origin = storage.create_s3_client(signature_version="s3v4"), "https://shop.example"
    connection = http.client.HTTPConnection(urlsplit(storage.environment["AWS_ENDPOINT_URL_S3"]).netloc)

    def allowed(method, operation, body=None, key="key"):
        url = client.generate_presigned_url(operation, {"Bucket": bucket, "Key": key})
        found = []
        for asked in ("OPTIONS", method):
            headers = {"Origin": origin, "Access-Control-Request-Method": method}
            connection.request(asked, url[url.index("/", len("https://")) :], body, headers)
            answer = connection.getresponse()
            answer.read()
            found.append(answer.getheader("Access-Control-Allow-Origin"))
        return found

    assert allowed("PUT", "put_object", b"content") == [None, None]
    rule = {"AllowedMethods": ["GET", "PUT"], "AllowedOrigins": [origin]}
    client.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [rule]})
    assert allowed("PUT", "put_object", b"content") == [origin, origin]
    assert allowed("GET", "get_object") == [origin, origin]
    assert allowed("GET", "get_object", key="missing") == [origin, origin]
    assert allowed("DELETE", "delete_object") == [None, None]
    connection.close()


def test_lifecycle_rule_prefixes_are_translated_for_the_object_store(storage, bucket):
    """The object store has others."""
    rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "logs/2026."}, "Expiration": {"Days": 7}}
    client = storage.create_s3_client()
    client.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
    assert client.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"] == [rule]
    (stored,) = create_object_store_client(storage).get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"]
    assert stored["Filter"]["Prefix"] == "logs.22026.1"


def test_objects_altered_or_swapped_by_the_object_store_are_rejected(storage, bucket):
    """Neither altered, nor cut, nor another object: the client gets an error, and never content that looks whole."""
    client, store = storage.create_s3_client(), create_object_store_client(storage)
    body = os.urandom(200_000)
    client.put_object(Bucket=bucket, Key="one", Body=body)
    client.put_object(Bucket=bucket, Key="other", Body=body[::-1])
    found = {name: store.get_object(Bucket=bucket, Key=name) for name in ("one", "other")}
    stored = {name: answer["Body"].read() for name, answer in found.items()}
    keys = {name: answer["Metadata"] for name, answer in found.items()}
    one = stored["one"]
    lies = {
        "the first byte": (bytes((one[100] ^ 1,)) + one[1:], keys["one"]),
        "a byte in the middle": (one[:100_000] + bytes((one[100_000] ^ 1,)) + one[100_001:], keys["one"]),
        "two segments swapped": (
            one[:65_536] + one[131_072:196_608] + one[65_536:131_072] + one[196_608:],
            keys["one"],
        ),
        "another object": (stored["other"], keys["other"]),
        "another object's content": (stored["other"], keys["one"]),
        "a shorter object": (stored["other"][:1_000], keys["one"]),
        "no data key": (one, {}),
    }
    for content, metadata in lies.values():
        store.put_object(Bucket=bucket, Key="one", Body=content, Metadata=metadata)
        with pytest.raises((ClientError, BotoCoreError, HTTPClientError)):
            client.get_object(Bucket=bucket, Key="one")["Body"].read()
    store.put_object(Bucket=bucket, Key="one", Body=one, Metadata=keys["one"], ContentType=found["one"]["ContentType"])
    assert client.get_object(Bucket=bucket, Key="one")["Body"].read() == body


def test_nobody_can_plant_an_object(storage, bucket):
    """A data key that somebody made himself is none of the service's, even with the same encryption context."""
    arn = storage.create_client().create_key()["KeyMetadata"]["Arn"]
    context = {"aws:s3:arn": f"arn:aws:s3:::{bucket}/planted"}
    made = storage.create_client().generate_data_key(KeyId=arn, KeySpec="AES_256", EncryptionContext=context)
    header = generate_stream_header(SystemRandomness())
    cipher = SegmentCipher(made["Plaintext"], header, DomainSeparationLabel.OBJECT + bytes(2))
    stream = header + cipher.encrypt(0, b"planted", last=True)
    account = AccountId(arn.split(":")[4])
    data_key = StoredDataKey(
        1, has_parts=False, region=Region("us-east-1"), account=account, encrypted=made["CiphertextBlob"]
    )
    body = stream.ljust(compute_object_size(len(b"planted")), b"\0")
    create_object_store_client(storage).put_object(
        Bucket=bucket, Key="planted", Body=body, Metadata={"keystead": data_key.encode()}
    )
    assert storage.create_s3_client().head_object(Bucket=bucket, Key="planted")["ContentLength"] == len(b"planted")
    assert (
        get_error_code(storage.create_s3_client().get_object, Bucket=bucket, Key="planted")
        == "KMS.InvalidCiphertextException"
    )


def test_the_object_store_has_neither_plaintext_nor_keys(storage, bucket):
    """In no file, and in no log."""
    client = storage.create_s3_client()
    client.put_object(Bucket=bucket, Key="secret", Body=SECRET * 3)
    client.upload_fileobj(io.BytesIO(SECRET * 100_000), bucket, "large", Config=MULTIPART_CONFIG)
    assert client.get_object(Bucket=bucket, Key="secret")["Body"].read() == SECRET * 3
    folders = (storage.data / "object-store", storage.data / "logs")
    read = [path.read_bytes() for folder in folders for path in folder.rglob("*") if path.is_file()]
    assert sum(map(len, read)) > len(SECRET) * 100_000
    assert not any(SECRET in content for content in read)


def test_shredding_a_key_makes_its_objects_unreadable(storage, bucket):
    """Copies and old versions included, whatever the object store still has."""
    client, kms, store = storage.create_s3_client(), storage.create_client(), create_object_store_client(storage)
    arn = kms.create_key(Policy=SHREDDABLE_POLICY)["KeyMetadata"]["Arn"]
    client.put_object(Bucket=bucket, Key="key", Body=SECRET, ServerSideEncryption="aws:kms", SSEKMSKeyId=arn)
    client.copy_object(
        Bucket=bucket, Key="copy", CopySource=f"{bucket}/key", ServerSideEncryption="aws:kms", SSEKMSKeyId=arn
    )
    kept = store.get_object(Bucket=bucket, Key="key")
    content = kept["Body"].read()
    call_extension_operation(storage.endpoint, storage.environment, "ShredKey", {"KeyId": arn})
    store.put_object(Bucket=bucket, Key="restored", Body=content, Metadata=kept["Metadata"])
    for key in ("key", "copy", "restored"):
        assert get_error_code(client.get_object, Bucket=bucket, Key=key) == "AccessDenied"


def test_data_keys_are_rewrapped_under_another_key(storage, bucket, tmp_path, monkeypatch):
    """All versions, without touching the objects; the former key is then needed no more."""
    client, kms = storage.create_s3_client(), storage.create_client()
    before, after = (kms.create_key()["KeyMetadata"]["Arn"] for _ in range(2))
    client.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    for body in (b"one", b"two"):
        client.put_object(Bucket=bucket, Key="a/key", Body=body, ServerSideEncryption="aws:kms", SSEKMSKeyId=before)
    progress = tmp_path / "progress"
    for name, value in storage.environment.items():
        monkeypatch.setenv(name, value)
    assert "nothing was rewrapped" in run_keystead_command("objects", "rewrap", bucket, "--prefix", "typo/").stderr
    kms.create_alias(AliasName=f"alias/{bucket}", TargetKeyId=after)
    done = run_keystead_command("objects", "rewrap", bucket, "--key-id", bucket, "--progress", str(progress), "--json")
    assert json.loads(done.stdout) == {"bucket": bucket, "prefix": "", "done": 2, "failed": 0, "changed": True}
    assert not progress.exists()
    kms.disable_key(KeyId=before)
    versions = client.list_object_versions(Bucket=bucket)["Versions"]
    read = [
        client.get_object(Bucket=bucket, Key="a/key", VersionId=one["VersionId"])["Body"].read() for one in versions
    ]
    assert sorted(read) == [b"one", b"two"]
    assert client.head_object(Bucket=bucket, Key="a/key")["SSEKMSKeyId"] == after
    client.put_object_tagging(Bucket=bucket, Key="a/key", Tagging={"TagSet": [{"Key": "mine", "Value": "1 + 2"}]})
    client.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/a/key")
    for key in ("a/key", "copy"):
        assert client.get_object(Bucket=bucket, Key=key)["Body"].read() == b"two"
        assert client.get_object_tagging(Bucket=bucket, Key=key)["TagSet"] == [{"Key": "mine", "Value": "1 + 2"}]


def test_concurrent_tag_and_metadata_changes_do_not_undo_a_write(storage, bucket):
    """The object store writes an object's former content back if its tags or metadata change meanwhile."""
    client, stops = storage.create_s3_client(), threading.Event()
    client.put_object(Bucket=bucket, Key="hot", Body=b"0")

    def change():
        while not stops.is_set():
            client.copy_object(Bucket=bucket, Key="hot", CopySource=f"{bucket}/hot", MetadataDirective="REPLACE")
            client.put_object_tagging(Bucket=bucket, Key="hot", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})

    with ThreadPoolExecutor(2) as threads:
        changing = [threads.submit(change) for _ in range(2)]
        try:
            for number in range(60):
                client.put_object(Bucket=bucket, Key="hot", Body=b"%d" % number)
                assert client.get_object(Bucket=bucket, Key="hot")["Body"].read() == b"%d" % number
        finally:
            stops.set()
    assert [one.result() for one in changing] == [None, None]


def test_a_key_policy_can_let_a_service_store_and_not_read(storage, bucket, tmp_path):
    """The right to decrypt comes with the request of a customer who has it."""
    allowed = {
        "Version": "2012-10-17",
        "Statement": [{"Effect": "Allow", "Action": ["s3:*", "kms:*"], "Resource": "*"}],
    }
    (tmp_path / "policy.json").write_text(json.dumps(allowed))
    arn = run_principal_command(storage, "put", "user/collector", "--policy", str(tmp_path / "policy.json"), "--json")[
        "arn"
    ]
    made = run_principal_command(storage, "key", "user/collector", "--json")
    root = {"AWS": arn.replace("user/collector", "root")}
    via = {"StringEquals": {"kms:ViaService": "s3.us-east-1.amazonaws.com"}}
    statements = [
        {"Effect": "Allow", "Principal": root, "Action": "kms:*", "Resource": "*"},
        {"Effect": "Deny", "Principal": {"AWS": arn}, "Action": "kms:Decrypt", "Resource": "*", "Condition": via},
    ]
    policy = json.dumps({"Version": "2012-10-17", "Statement": statements})
    key = storage.create_client().create_key(Policy=policy)["KeyMetadata"]["Arn"]
    collector = boto3.client(
        "s3",
        endpoint_url=storage.environment["AWS_ENDPOINT_URL_S3"],
        region_name="us-east-1",
        aws_access_key_id=made["AccessKeyId"],
        aws_secret_access_key=made["SecretAccessKey"],
    )
    collector.put_object(Bucket=bucket, Key="report", Body=SECRET, ServerSideEncryption="aws:kms", SSEKMSKeyId=key)
    assert get_error_code(collector.get_object, Bucket=bucket, Key="report") == "AccessDenied"
    assert storage.create_s3_client().get_object(Bucket=bucket, Key="report")["Body"].read() == SECRET


def test_key_usage_through_the_storage_service_is_counted_separately(storage, bucket):
    """By the customer's account, with the service that acted for him."""
    client = storage.create_s3_client()
    arn = storage.create_client().create_key()["KeyMetadata"]["Arn"]
    client.put_object(Bucket=bucket, Key="key", Body=b"x", ServerSideEncryption="aws:kms", SSEKMSKeyId=arn)
    client.get_object(Bucket=bucket, Key="key")
    counted = run_keystead_command("usage", "--key", arn, "--json", "--data", str(storage.data))
    found = {(one["operation"], one["service"]): one["uses"] for one in json.loads(counted.stdout)}
    via = "s3.us-east-1.amazonaws.com"
    assert found == {("CreateKey", ""): 1, ("GenerateDataKey", via): 1, ("Decrypt", via): 1}
    while not (used := storage.create_client().get_key_last_usage(KeyId=arn)["KeyLastUsage"]):
        threading.Event().wait(0.1)  # the coordinator writes it: the storage service cannot
    assert used["Operation"] == "GenerateDataKey"


def test_rewrapping_an_empty_bucket_succeeds_with_a_note(storage, bucket, monkeypatch):
    for name, value in storage.environment.items():
        monkeypatch.setenv(name, value)
    done = run_keystead_command("objects", "rewrap", bucket)
    assert (done.returncode, "nothing to rewrap" in done.stderr) == (0, True)


def test_an_upload_counts_as_a_use_although_the_key_is_tagged_before_that_is_stored(storage, bucket):
    s3, kms = storage.create_s3_client(), storage.create_client()
    keys = [kms.create_key()["KeyMetadata"]["Arn"] for _ in range(4)]
    for key in keys:
        s3.put_object(Bucket=bucket, Key="key", Body=b"x", ServerSideEncryption="aws:kms", SSEKMSKeyId=key)
        kms.tag_resource(KeyId=key, Tags=[{"TagKey": "tenant", "TagValue": "a"}])
    wait_until(lambda: all(kms.get_key_last_usage(KeyId=key)["KeyLastUsage"] for key in keys))


def test_a_multipart_upload_verifies_part_and_full_object_checksums(storage, bucket):
    """Of each part and of the whole, also if a part is a copy."""
    client, body = storage.create_s3_client(), os.urandom(5 * MEBIBYTE)
    client.put_object(Bucket=bucket, Key="old", Body=body)
    where = {"Bucket": bucket, "Key": "new"}
    where["UploadId"] = client.create_multipart_upload(**where)["UploadId"]
    copied = client.upload_part_copy(**where, PartNumber=1, CopySource=f"{bucket}/old")["CopyPartResult"]
    sent = client.upload_part(**where, PartNumber=2, Body=b"end")
    right, wrong = (b64encode(crc32(content).to_bytes(4, "big")).decode() for content in (body + b"end", b""))
    parts = [{"PartNumber": number, "ETag": part["ETag"]} for number, part in enumerate((copied, sent), 1)]
    whole = {"MultipartUpload": {"Parts": parts}, "ChecksumType": "FULL_OBJECT"}
    assert get_error_code(client.complete_multipart_upload, **where, **whole, ChecksumCRC32=wrong) == "BadDigest"
    parts[1]["ChecksumCRC32"] = wrong
    assert get_error_code(client.complete_multipart_upload, **where, **whole, ChecksumCRC32=right) == "InvalidPart"
    del parts[1]["ChecksumCRC32"]
    client.complete_multipart_upload(**where, **whole, ChecksumCRC32=right)
    assert client.get_object(Bucket=bucket, Key="new")["Body"].read() == body + b"end"


def test_an_upload_survives_the_death_of_the_service(storage, bucket):
    """Parts that were acknowledged are there, and the others can be sent again."""
    client = storage.create_s3_client(retries={"total_max_attempts": 10, "mode": "standard"})
    parts = [os.urandom(5 * MEBIBYTE), os.urandom(7)]
    upload = client.create_multipart_upload(Bucket=bucket, Key="key")["UploadId"]
    where = {"Bucket": bucket, "Key": "key", "UploadId": upload}
    etags = []
    for number, body in enumerate(parts, 1):
        etags.append({"PartNumber": number, "ETag": client.upload_part(**where, PartNumber=number, Body=body)["ETag"]})
        storage.find_process("storage").kill()
    assert [(one["PartNumber"], one["Size"]) for one in client.list_parts(**where)["Parts"]] == [
        (1, 5 * MEBIBYTE),
        (2, 7),
    ]
    listed = {"MultipartUpload": {"Parts": etags}}
    assert get_error_code(client.complete_multipart_upload, **where, **listed, MpuObjectSize=7) == "InvalidRequest"
    expected = sum(map(len, parts))
    first, second = (client.complete_multipart_upload(**where, **listed, MpuObjectSize=expected) for _ in range(2))
    assert first["ETag"] == second["ETag"]
    reclaim_space(storage)
    assert client.get_object(Bucket=bucket, Key="key")["Body"].read() == b"".join(parts)


def test_memory_does_not_grow_with_objects(storage, bucket, tmp_path):
    """They pass through in pieces."""
    client, role = storage.create_s3_client(), storage.find_process("storage")
    large = tmp_path / "large"
    with large.open("wb") as file:
        file.truncate(200 * MEBIBYTE)
    client.put_object(Bucket=bucket, Key="small", Body=b"x")
    before = role.memory_info().rss
    client.upload_file(str(large), bucket, "large", Config=TransferConfig(multipart_threshold=1024 * MEBIBYTE))
    with urllib.request.urlopen(  # noqa: S310 - this host
        storage.create_s3_client(signature_version="s3v4").generate_presigned_url(
            "get_object", {"Bucket": bucket, "Key": "large"}
        )
    ) as answer:
        assert sum(len(piece) for piece in iter(lambda: answer.read(MEBIBYTE), b"")) == 200 * MEBIBYTE
    assert role.memory_info().rss - before < 48 * MEBIBYTE
