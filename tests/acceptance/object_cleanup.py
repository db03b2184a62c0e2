"""Scenarios for any real object store: which of its own records the storage service deletes, and which it keeps."""

import asyncio
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config

from keystead.core.objects.requests import SYSTEM_BUCKET
from keystead.host.object_store import load_request_signer
from keystead.host.system import HostClock
from keystead.services.storage.records.sweep import LeftoverMetadataCleaner
from keystead.services.storage.store.object_store import ObjectStore
from tests.simulators.simulated_host import SettableClock

TAGS = [{"Key": "patient", "Value": "17"}]


class Backend:
    """Direct access to the object store behind a storage service."""

    def __init__(self, url: str, credentials: Path) -> None:
        self.url, self.credentials = url, credentials
        identifier, secret = credentials.read_text().split()
        self.client: Any = boto3.client(
            "s3",
            endpoint_url=url,
            region_name="us-east-1",
            aws_access_key_id=identifier,
            aws_secret_access_key=secret,
            config=Config(s3={"addressing_style": "path"}, request_checksum_calculation="when_required"),
        )

    def list_records(self, prefix: str) -> set[str]:
        """Return the keys under a prefix of the system bucket."""
        pages = self.client.get_paginator("list_objects_v2").paginate(Bucket=SYSTEM_BUCKET, Prefix=prefix)
        return {entry["Key"] for page in pages for entry in page.get("Contents", ())}

    def sweep(self, days_later: int) -> None:
        """Sweep as a storage service would after some days."""
        clock = SettableClock(int((datetime.now(UTC) + timedelta(days=days_later)).timestamp() * 1000))

        async def run() -> None:
            store = ObjectStore(self.url, load_request_signer(self.credentials, "us-east-1"), HostClock())
            await store.start()
            try:
                sweeper = LeftoverMetadataCleaner(store, clock)
                await sweeper.delete_orphaned_amendments()
                await sweeper.sweep_uploads()
            finally:
                await store.close()

        asyncio.run(run())


def put_object_with_metadata_update(client: Any, bucket: str, key: str) -> dict[str, str]:
    """Store an object that has an amendment; return the arguments that name this version."""
    name = {"Bucket": bucket, "Key": key}
    version = client.put_object(**name, Body=b"x").get("VersionId")
    client.put_object_tagging(**name, Tagging={"TagSet": TAGS})
    return name | ({"VersionId": version} if version else {})


def begin_upload(client: Any, bucket: str, key: str) -> dict[str, str]:
    """Begin an upload with one short part; return the arguments that name it."""
    name = {"Bucket": bucket, "Key": key}
    upload = name | {"UploadId": client.create_multipart_upload(**name)["UploadId"]}
    client.upload_part(**upload, PartNumber=1, Body=b"part")
    return upload


def check_metadata_updates_follow_their_versions(client: Any, backend: Backend) -> None:
    """Deletions remove amendments at once, the sweep removes the others, and noncurrent versions keep theirs."""
    bucket = "cleanup-versions"
    prefix = f"amendments/{bucket}/"
    client.create_bucket(Bucket=bucket)
    put_object_with_metadata_update(client, bucket, "overwritten")
    client.put_object(Bucket=bucket, Key="overwritten", Body=b"y")
    kept = [put_object_with_metadata_update(client, bucket, "a") | {"VersionId": "null"}]
    client.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    kept += [put_object_with_metadata_update(client, bucket, key) for key in ("a", "a.txt", "a b+c/\u00e4")]
    single, batched, expired = (put_object_with_metadata_update(client, bucket, "a") for _ in range(3))
    client.delete_object(Bucket=bucket, Key="a")  # only adds a delete marker
    assert len(backend.list_records(prefix)) == len(kept) + 4

    client.delete_object(**single)
    assert len(backend.list_records(prefix)) == len(kept) + 3
    client.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "a", "VersionId": batched["VersionId"]}]})
    backend.client.delete_object(**expired)  # as a lifecycle rule does
    backend.sweep(days_later=0)
    assert len(backend.list_records(prefix)) == len(kept) + 2
    backend.sweep(days_later=2)
    assert len(backend.list_records(prefix)) == len(kept)
    assert [client.get_object_tagging(**name)["TagSet"] for name in kept] == [TAGS] * len(kept)


def check_uploads_leave_nothing(client: Any, backend: Backend) -> None:
    """Whether a client aborts them, the object store ends them, or their bucket is deleted."""
    bucket = "cleanup-uploads"
    client.create_bucket(Bucket=bucket)
    backend.sweep(days_later=2)
    before = backend.list_records("uploads/")
    begin_upload(client, bucket, "folder/still running.bin")
    running = backend.list_records("uploads/")
    assert running > before

    client.abort_multipart_upload(**begin_upload(client, bucket, "aborted"))
    assert backend.list_records("uploads/") == running
    backend.client.abort_multipart_upload(**begin_upload(client, bucket, "expired"))  # as a lifecycle rule does
    backend.sweep(days_later=0)
    assert backend.list_records("uploads/") > running
    backend.sweep(days_later=2)
    assert backend.list_records("uploads/") == running

    backend.client.delete_object(**put_object_with_metadata_update(client, bucket, "expired"))
    client.delete_bucket(Bucket=bucket)
    assert backend.list_records("uploads/") == before
    assert not backend.list_records(f"amendments/{bucket}/") | backend.list_records(f"amended/{bucket}")

    backend.client.put_object(Bucket=SYSTEM_BUCKET, Key=f"amendments/{bucket}/left-behind", Body=b"x")
    backend.sweep(days_later=2)
    assert not backend.list_records(f"amendments/{bucket}/")
