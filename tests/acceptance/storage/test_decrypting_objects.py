"""``keystead objects decrypt`` reads what the storage service stored, and does not ask that service."""

import os
import subprocess
import tomllib
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError

from keystead.host.data_directory import OBJECT_STORE_READER_CREDENTIALS_FILE
from keystead.host.terminal import ExitStatus
from tests.acceptance.object_cleanup import Backend
from tests.acceptance.service import Service
from tests.forking.programs import get_keystead_command
from tests.twice import run_twice

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("storage")]

PART_BYTES = 5 * 1024 * 1024
BUCKET = "without-the-service"


@pytest.fixture(scope="module")
def client(storage: Service) -> Any:
    """Return a client of the storage service, with a bucket."""
    found = storage.create_s3_client()
    found.create_bucket(Bucket=BUCKET)
    return found


def decrypt(
    storage: Service, target: Path, key: str, *options: str, **changed: str
) -> subprocess.CompletedProcess[str]:
    """Run the command in an environment that does not name the storage service."""
    configuration = tomllib.loads((storage.data / "run" / "storage.toml").read_text())
    credentials = storage.data / OBJECT_STORE_READER_CREDENTIALS_FILE
    environment = {name: value for name, value in storage.environment.items() if name != "AWS_ENDPOINT_URL_S3"}
    where = ("--object-store", configuration["object_store"], "--credentials", str(credentials))
    return subprocess.run(
        [*get_keystead_command(), "objects", "decrypt", f"s3://{BUCKET}/{key}", str(target), *where, *options],
        capture_output=True,
        text=True,
        check=False,
        env={**os.environ, **environment, **changed},
    )


def test_objects_decrypt_with_only_the_customers_permission(storage: Service, client: Any, tmp_path: Path) -> None:
    """Stored at once or in parts, and after their data key was encrypted again."""
    whole, second = os.urandom(200_000), os.urandom(70_000)
    client.put_object(Bucket=BUCKET, Key="folder/whole.bin", Body=whole)
    upload = client.create_multipart_upload(Bucket=BUCKET, Key="parts", Tagging="team=red")["UploadId"]
    first = os.urandom(PART_BYTES)
    parts = [
        {"PartNumber": number, "ETag": client.upload_part(**at, PartNumber=number, Body=body)["ETag"]}
        for at in ({"Bucket": BUCKET, "Key": "parts", "UploadId": upload},)
        for number, body in enumerate((first, second), 1)
    ]
    client.complete_multipart_upload(Bucket=BUCKET, Key="parts", UploadId=upload, MultipartUpload={"Parts": parts})
    client.copy_object(  # a new data key, in an amendment
        Bucket=BUCKET,
        Key="folder/whole.bin",
        CopySource={"Bucket": BUCKET, "Key": "folder/whole.bin"},
        MetadataDirective="REPLACE",
        Metadata={"team": "red"},
    )
    for key, content in (("folder/whole.bin", whole), ("parts", first + second)):
        ended = decrypt(storage, tmp_path / "opened", key, "--force")
        assert ended.returncode == 0, ended.stderr
        assert (tmp_path / "opened").read_bytes() == content
    assert "add --force" in decrypt(storage, tmp_path / "opened", "folder/whole.bin").stderr
    assert (tmp_path / "opened").read_bytes() == first + second
    run_twice(lambda *words: decrypt(storage, tmp_path / "again", "parts", *words[2:]), "objects decrypt")


def test_the_read_only_access_key_changes_nothing(storage: Service, client: Any) -> None:
    """Someone who may decrypt could otherwise store content that the service would serve as verified."""
    client.put_object(Bucket=BUCKET, Key="kept", Body=b"kept")
    url = tomllib.loads((storage.data / "run" / "storage.toml").read_text())["object_store"]
    reader, name = (
        Backend(url, storage.data / OBJECT_STORE_READER_CREDENTIALS_FILE).client,
        {"Bucket": BUCKET, "Key": "kept"},
    )
    rule = {"Status": "Enabled", "Filter": {"Prefix": ""}, "Expiration": {"Days": 1}}
    changes = {
        "put_object": name | {"Body": b"other"},
        "copy_object": name | {"CopySource": f"{BUCKET}/kept", "MetadataDirective": "REPLACE"},
        "create_multipart_upload": name,
        "put_object_tagging": name | {"Tagging": {"TagSet": [{"Key": "a", "Value": "b"}]}},
        "delete_object": name,
        "put_bucket_lifecycle_configuration": {"Bucket": BUCKET, "LifecycleConfiguration": {"Rules": [rule]}},
        "put_bucket_policy": {"Bucket": BUCKET, "Policy": "{}"},
        "delete_bucket": {"Bucket": BUCKET},
    }
    for operation, arguments in changes.items():
        with pytest.raises(ClientError, match="AccessDenied"):
            getattr(reader, operation)(**arguments)
    assert client.get_object(**name)["Body"].read() == b"kept"


def test_nothing_is_written_without_permission_or_object(storage: Service, client: Any, tmp_path: Path) -> None:
    """The error says what is missing."""
    client.put_object(Bucket=BUCKET, Key="closed", Body=b"closed")
    target = tmp_path / "opened"
    stranger = decrypt(storage, target, "closed", AWS_SECRET_ACCESS_KEY="wrong")
    missing = decrypt(storage, target, "missing")
    assert "InvalidSignatureException" in stranger.stderr
    assert "arn:aws:s3:::without-the-service/missing" in missing.stderr
    assert [stranger.returncode, missing.returncode] == [ExitStatus.REFUSED, ExitStatus.NOT_FOUND]
    assert list(tmp_path.iterdir()) == []


def test_an_output_pipe_is_not_replaced_by_a_regular_file(storage: Service, client: Any, tmp_path: Path) -> None:
    """Whoever names a pipe expects that the plaintext reaches no disk."""
    client.put_object(Bucket=BUCKET, Key="piped", Body=b"piped")
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    assert decrypt(storage, pipe, "piped").returncode == ExitStatus.USAGE
    assert pipe.is_fifo()


def test_an_endpoint_that_is_not_a_url_is_named_in_the_error(storage: Service, client: Any, tmp_path: Path) -> None:
    client.put_object(Bucket=BUCKET, Key="far", Body=b"far")
    ended = decrypt(storage, tmp_path / "opened", "far", AWS_ENDPOINT_URL_KMS="keys")
    assert (ended.returncode, "keys is not an HTTP URL" in ended.stderr) == (ExitStatus.USAGE, True)
