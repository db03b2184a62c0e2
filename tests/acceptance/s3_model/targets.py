"""The real systems that the model is compared with: a storage service in front of an object store."""

import json
import subprocess
import time
import tomllib
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any
from uuid import uuid4

from tests.acceptance.object_cleanup import Backend
from tests.acceptance.radosgw import Gateway
from tests.acceptance.s3_model.client import BucketClient
from tests.acceptance.s3_model.store_limits import RADOSGW, SEAWEEDFS
from tests.acceptance.service import Service
from tests.cluster.control_plane import poll_until

NO_RETRIES = {"total_max_attempts": 1}


@dataclass(frozen=True)
class Target:
    store: str
    client: BucketClient
    default_key: str
    kms_keys: tuple[str, ...]
    apply_lifecycle_rules: Callable[[], None]
    """Has the store apply the rules of the current history now, and returns when it is done."""
    age_bucket: Callable[[str, int], None]
    """Makes everything in a bucket at least this many days older, as the store's lifecycle rules count them."""
    list_records: Callable[[], set[str]]
    """Returns the names of the storage service's own records in the store."""
    reclaim_space: Callable[[], None] = lambda: None
    """Has SeaweedFS erase deleted content, which it serves until then."""


def create_target(service: Service, s3: Any, gateway: Gateway | None = None) -> Target:
    """Return a target for an S3 client that does not retry.

    ``service`` has the KMS keys, and also the object store unless a gateway is given.
    """
    bucket = f"first-{uuid4().hex}"
    s3.create_bucket(Bucket=bucket)
    default_key = s3.put_object(Bucket=bucket, Key="first", Body=b"")["SSEKMSKeyId"]
    kms_keys = tuple(service.create_client().create_key()["KeyMetadata"]["Arn"] for _ in range(2))
    client = BucketClient(s3)
    list_records = partial(create_backend(service, gateway).list_records, "")
    if gateway is not None:
        return Target(
            RADOSGW, client, default_key, kms_keys, gateway.apply_lifecycle_rules, gateway.age_bucket, list_records
        )
    apply_rules, age_bucket = partial(run_embedded_maintenance, service), partial(age_embedded_bucket, service)
    return Target(
        SEAWEEDFS, client, default_key, kms_keys, apply_rules, age_bucket, list_records, partial(reclaim_space, service)
    )


def create_backend(service: Service, gateway: Gateway | None) -> Backend:
    if gateway is not None:
        return Backend(gateway.url, gateway.credentials)
    configuration = tomllib.loads((service.data / "run" / "storage.toml").read_text())
    return Backend(configuration["object_store"], service.data / configuration["object_store_credentials"])


def run_embedded_maintenance(service: Service) -> None:
    """Run the commands that the embedded SeaweedFS runs once an hour, which apply the lifecycle rules."""
    settings = tomllib.loads((service.data / "object-store" / "master.toml").read_text())
    _run_weed_shell(service, settings["master"]["maintenance"]["scripts"])


def delete_all_but_current(s3: Any, bucket: str) -> None:
    """Delete a bucket's noncurrent versions and unfinished uploads, as lifecycle rules would."""
    listing = s3.list_object_versions(Bucket=bucket)
    # Newest first, because deleting an older version would make a stranded one current.
    entries = [*listing.get("Versions", ()), *listing.get("DeleteMarkers", ())]
    for version in sorted(entries, key=lambda entry: entry["VersionId"]):
        if not version["IsLatest"]:
            s3.delete_object(Bucket=bucket, Key=version["Key"], VersionId=version["VersionId"])
    for upload in s3.list_multipart_uploads(Bucket=bucket).get("Uploads", ()):
        with suppress(s3.exceptions.NoSuchUpload):  # its creation was interrupted
            s3.abort_multipart_upload(Bucket=bucket, Key=upload["Key"], UploadId=upload["UploadId"])


def reclaim_space(service: Service) -> None:
    """Have SeaweedFS erase deleted content. It queues deletions, so an object that is deleted last shows the end."""
    store, bucket, content = create_backend(service, None).client, f"last-{uuid4().hex}", uuid4().bytes
    store.create_bucket(Bucket=bucket)
    store.put_object(Bucket=bucket, Key="last", Body=content)
    (volume,) = [file for file in _list_volumes(service, bucket) if content in file.read_bytes()]
    size = volume.stat().st_size
    store.delete_object(Bucket=bucket, Key="last")
    poll_until(lambda: volume.stat().st_size != size, "the queue of deletions")

    def vacuum() -> bool:
        _run_weed_shell(service, "lock\nvolume.vacuum -garbageThreshold 0.000000001\nunlock\n")
        return content not in volume.read_bytes()

    poll_until(vacuum, "the compaction of volumes")
    store.delete_bucket(Bucket=bucket)


@contextmanager
def unmounted_volumes(service: Service, bucket: str) -> Iterator[None]:
    """Take the content of a bucket away from SeaweedFS within the block."""
    *_, port, grpc_port = json.loads((service.data / "object-store" / "ports.json").read_text())
    numbers = [file.stem.rpartition("_")[2] for file in _list_volumes(service, bucket)]

    def run(action: str) -> None:
        lines = [f"volume.{action} -node 127.0.0.1:{port}.{grpc_port} -volumeId {number}" for number in numbers]
        _run_weed_shell(service, "\n".join(("lock", *lines, "unlock", "")))

    run("unmount")
    try:
        yield
    finally:
        run("mount")


def _list_volumes(service: Service, bucket: str) -> list[Path]:
    return list((service.data / "object-store" / "objects").glob(f"{bucket}_*.dat"))


def age_embedded_bucket(service: Service, bucket: str, days: int) -> None:
    """Move the timestamps of the last hour back in SeaweedFS's metadata of a bucket. Its day cannot be shortened."""
    export = service.data / f"{bucket}.meta"
    _run_weed_shell(service, f"fs.meta.save -o {export} /buckets/{bucket}\n")
    metadata, now = export.read_bytes(), int(time.time())
    for seconds in range(now - 3_600, now + 1):
        for encode in (_encode_varint, b"%d".__mod__):  # attributes, and extended attributes
            metadata = metadata.replace(encode(seconds), encode(seconds - days * 86_400))
    export.write_bytes(metadata)
    _load_metadata(service, export)


@contextmanager
def stranding_new_version(service: Service, bucket: str, key: str, *, is_first: bool) -> Iterator[None]:
    """Leave the state of a SeaweedFS that was killed after storing a version, and before making it current."""
    export = service.data / f"{bucket}.meta"
    if is_first:
        _run_weed_shell(service, f"fs.mkdir /buckets/{bucket}/{key}.versions\n")
    _run_weed_shell(service, f"fs.meta.save -o {export} /buckets/{bucket}\n")
    yield
    _load_metadata(service, export)


def _load_metadata(service: Service, export: Path) -> None:
    # The command only waits for its writes before each directory, so the export has to end with one.
    ending = export.with_suffix(".end")
    _run_weed_shell(service, f"fs.mkdir /end/directory\nfs.meta.save -o {ending} /end\n")
    export.write_bytes(export.read_bytes() + ending.read_bytes())
    _run_weed_shell(service, f"fs.meta.load {export}\n")


def _encode_varint(seconds: int) -> bytes:
    """Return a Unix time as Protocol Buffers encode it, which takes five bytes."""
    return bytes((seconds >> shift) & 0x7F | (0x80 if shift < 28 else 0) for shift in range(0, 35, 7))


def _run_weed_shell(service: Service, commands: str) -> None:
    directory = service.data / "object-store"
    _, _, filer, filer_grpc, master, master_grpc, *_ = json.loads((directory / "ports.json").read_text())
    servers = (f"-master=127.0.0.1:{master}.{master_grpc}", f"-filer=127.0.0.1:{filer}.{filer_grpc}")
    subprocess.run(
        [service.find_object_store().exe(), f"-config_dir={directory.name}", "shell", *servers],
        input=commands.encode(),
        cwd=service.data,
        env={"HOME": str(directory)},
        capture_output=True,
        timeout=120,
        check=True,
    )
