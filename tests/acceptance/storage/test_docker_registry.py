"""A container registry keeps its images in the storage service."""

import json
import os
import re
import subprocess
from collections.abc import Iterator
from functools import partial
from hashlib import sha256
from pathlib import Path

import pytest
import urllib3

from tests.acceptance.service import Service

pytestmark = [pytest.mark.soak, pytest.mark.slow, pytest.mark.xdist_group("storage")]
MIB = 1024 * 1024
CHUNK_BYTES = 4 * MIB
"""Less than a part of an upload may have: the registry copies what it has into another upload."""
MANIFEST_MEDIA_TYPE = "application/vnd.oci.image.manifest.v1+json"
send_request = partial(urllib3.request, timeout=120)
"""The default of three seconds is too short for a large blob on a busy machine."""


@pytest.fixture
def repository(storage: Service, tmp_path: Path) -> Iterator[str]:
    """Return the URL of a repository of a running registry, which copies all that is larger than 5 MiB in parts."""
    storage.create_s3_client().create_bucket(Bucket="registry")
    bucket = {
        "accesskey": storage.environment["AWS_ACCESS_KEY_ID"],
        "secretkey": storage.environment["AWS_SECRET_ACCESS_KEY"],
        "region": storage.environment["AWS_DEFAULT_REGION"],
        "regionendpoint": storage.environment["AWS_ENDPOINT_URL_S3"],
        "forcepathstyle": True,
        "secure": False,
        "bucket": "registry",
        "chunksize": 5 * MIB,
        "multipartcopychunksize": 5 * MIB,
        "multipartcopythresholdsize": 5 * MIB,
    }
    configuration = tmp_path / "registry.yml"
    configuration.write_text(
        json.dumps({"version": "0.1", "storage": {"s3": bucket}, "http": {"addr": "127.0.0.1:0", "secret": "of tests"}})
    )
    with subprocess.Popen(
        ["docker-registry", "serve", str(configuration)],
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
        env={"PATH": os.environ["PATH"], "HOME": str(tmp_path), "AWS_EC2_METADATA_DISABLED": "true"},
    ) as registry:
        try:
            log = ""
            while not (address := re.search(r"listening on ([\d.:]+)", log)):
                line = registry.stderr.readline()
                assert line, log
                log += line
            yield f"http://{address[1]}/v2/some/image"
        finally:
            registry.kill()


def push(repository: str, blob: bytes) -> dict[str, object]:
    """Upload a blob in chunks, and return how a manifest names it."""
    digest = f"sha256:{sha256(blob).hexdigest()}"
    answer = send_request("POST", f"{repository}/blobs/uploads/")
    for start in range(0, len(blob), CHUNK_BYTES):
        chunk = blob[start : start + CHUNK_BYTES]
        headers = {
            "Content-Type": "application/octet-stream",
            "Content-Range": f"{start}-{start + len(chunk) - 1}",
        }
        answer = send_request("PATCH", answer.headers["Location"], body=chunk, headers=headers)
        assert answer.status == 202, answer.data
    answer = send_request("PUT", f"{answer.headers['Location']}&digest={digest}")
    assert answer.status == 201, answer.data
    return {"digest": digest, "size": len(blob)}


def test_an_image_is_pushed_and_pulled(storage: Service, repository: str) -> None:
    """The registry redirects whoever pulls to the storage service, with a presigned URL."""
    layer, configuration = os.urandom(12 * MIB), b'{"architecture": "amd64", "os": "linux"}'
    manifest = {
        "schemaVersion": 2,
        "mediaType": MANIFEST_MEDIA_TYPE,
        "config": {"mediaType": "application/vnd.oci.image.config.v1+json", **push(repository, configuration)},
        "layers": [{"mediaType": "application/vnd.oci.image.layer.v1.tar", **push(repository, layer)}],
    }
    tagged, body = f"{repository}/manifests/latest", json.dumps(manifest).encode()
    answer = send_request("PUT", tagged, body=body, headers={"Content-Type": MANIFEST_MEDIA_TYPE})
    assert answer.status == 201, answer.data

    pulled = send_request("GET", tagged, headers={"Accept": MANIFEST_MEDIA_TYPE})
    assert pulled.data == body
    for blob in (manifest["config"], *manifest["layers"]):
        content = send_request("GET", f"{repository}/blobs/{blob['digest']}").data
        assert f"sha256:{sha256(content).hexdigest()}" == blob["digest"]
    stored = storage.create_s3_client().list_objects_v2(Bucket="registry")["Contents"]
    assert [one["ETag"][-3:] for one in stored if one["Size"] == len(layer)] == ['-3"'], "copied in three parts"
