"""The embedded object store keeps every acknowledged change through power cuts, and interrupted ones harm nothing.

The store's folder is a file system on a loop device. Shutting that down without flushing its log discards everything
that had not reached the device, as a power cut does. This needs root, so only ``make soak`` runs it.
"""

import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random
from typing import Any

import psutil
import pytest
from botocore.exceptions import BotoCoreError, ClientError

from keystead.host.data_directory import OBJECT_STORE_DIRECTORY
from tests.acceptance.s3_model.targets import delete_all_but_current, reclaim_space
from tests.acceptance.service import Service, running_keystead
from tests.effort import choose_repetitions, use_random_seed
from tests.hosts.object_disk import OPTIONS, Disk

pytestmark = [pytest.mark.real_processes, pytest.mark.slow]
PART_BYTES = 5 * 1024**2
OBJECT_SIZES_BYTES = (0, 100, 4_000, 70_000, 300_000)
KEYS_PER_WRITER = 4
WRITE_TIMEOUT_SECONDS = 300


class Writer:
    """Changes a few objects of its own bucket, and knows the states that each may have after a power cut."""

    def __init__(self, bucket: str, seed: int, *, versioned: bool) -> None:
        self._bucket, self._random, self._versioned = bucket, Random(seed), versioned
        self._allowed: dict[str, list[Any]] = {f"key-{number}": [None] for number in range(KEYS_PER_WRITER)}
        """By key: the acknowledged content and tags, or None if it is absent; then those of an interrupted request."""
        self._versions: list[tuple[str, str, bytes]] = []

    def create_bucket(self, client: Any) -> None:
        """Create the bucket."""
        client.create_bucket(Bucket=self._bucket)
        if self._versioned:
            client.put_bucket_versioning(Bucket=self._bucket, VersioningConfiguration={"Status": "Enabled"})

    def write_until_failure(self, client: Any, acknowledged: threading.Semaphore, cut: threading.Event) -> None:
        """Send random changes until the power is cut. No request may fail before that."""
        try:
            while not cut.is_set():
                key = self._random.choice(list(self._allowed))
                versions = self._change(client, key)
                if not cut.is_set():  # the processes outlive the disk for a moment, which real ones would not
                    del self._allowed[key][:-1]
                    self._versions += versions
                    acknowledged.release()
        except BotoCoreError, ClientError:
            if not cut.is_set():
                raise

    def _change(self, client: Any, key: str) -> list[tuple[str, str, bytes]]:
        """Send one change, and return the versions that it created."""
        allowed, name = self._allowed[key], {"Bucket": self._bucket, "Key": key}
        (kind,) = self._random.choices(("put", "upload", "tag", "delete"), (20, 1, 5, 4))
        if kind == "delete":
            allowed.append(None)
            client.delete_object(**name)
        elif kind == "tag" and allowed[0] is not None:
            tags = [{"Key": "tag", "Value": str(self._random.getrandbits(32))}]
            allowed.append((allowed[0][0], tags))
            client.put_object_tagging(**name, Tagging={"TagSet": tags})
        else:
            content = self._random.randbytes(
                PART_BYTES + 1 if kind == "upload" else self._random.choice(OBJECT_SIZES_BYTES)
            )
            allowed.append((content, []))
            response = upload(client, name, content) if kind == "upload" else client.put_object(**name, Body=content)
            if self._versioned:
                return [(key, response["VersionId"], content)]
        return []

    def delete_noncurrent_versions(self, client: Any) -> None:
        """Leave only the current objects."""
        delete_all_but_current(client, self._bucket)
        self._versions.clear()

    def verify(self, client: Any) -> None:
        """Check objects, versions and the listing against what was acknowledged."""
        for key, allowed in self._allowed.items():
            state = read_state(client, {"Bucket": self._bucket, "Key": key})
            is_allowed = state in allowed  # keeps megabytes out of the report
            assert is_allowed, f"{self._bucket}/{key} has lost an acknowledged change"
            allowed[:] = [state]
        for key, version, content in self._versions:
            is_same = client.get_object(Bucket=self._bucket, Key=key, VersionId=version)["Body"].read() == content
            assert is_same, f"version {version} of {self._bucket}/{key} has changed"
        listed = {entry["Key"] for entry in client.list_objects_v2(Bucket=self._bucket).get("Contents", ())}
        assert listed == {key for key, (state,) in self._allowed.items() if state is not None}


def upload(client: Any, name: dict[str, str], content: bytes) -> Any:
    """Store an object in two parts."""
    name = {**name, "UploadId": client.create_multipart_upload(**name)["UploadId"]}
    parts = [
        {"PartNumber": number, "ETag": client.upload_part(**name, PartNumber=number, Body=part)["ETag"]}
        for number, part in enumerate((content[:PART_BYTES], content[PART_BYTES:]), 1)
    ]
    return client.complete_multipart_upload(**name, MultipartUpload={"Parts": parts})


def read_state(client: Any, name: dict[str, str]) -> Any:
    """Return the content and the tags of an object, or None if there is none."""
    try:
        return client.get_object(**name)["Body"].read(), client.get_object_tagging(**name)["TagSet"]
    except client.exceptions.NoSuchKey:
        return None


def cut_power_under_load(service: Service, disk: Disk, writers: list[Writer], changes: int) -> None:
    """Cut the power while all writers are at work, after this many acknowledged changes."""
    client, acknowledged, cut = (
        service.create_s3_client(retries={"total_max_attempts": 1}),
        threading.Semaphore(0),
        threading.Event(),
    )
    family = psutil.Process(service.process.pid).children(recursive=True)
    with ThreadPoolExecutor(len(writers)) as threads:
        tasks = [threads.submit(writer.write_until_failure, client, acknowledged, cut) for writer in writers]
        try:
            made_progress = all(acknowledged.acquire(timeout=WRITE_TIMEOUT_SECONDS) for _ in range(changes))
        finally:
            cut.set()
            disk.lose_power()
            service.kill_all()
    assert psutil.wait_procs(family, timeout=30)[1] == []
    for task in tasks:
        task.result()
    assert made_progress


def test_acknowledged_changes_survive_power_cuts(tmp_path: Path) -> None:
    """Writes, overwrites, multipart uploads, tags and deletions, in buckets with and without versions."""
    data = tmp_path / "data"
    with running_keystead(data):
        pass  # the folder of the object store can only be added to an existing data directory
    disk = Disk(tmp_path / "image", data / OBJECT_STORE_DIRECTORY)
    with use_random_seed() as seed:
        random = Random(seed)
        writers = [Writer(f"bucket-{number}", seed + number, versioned=number % 2 == 1) for number in range(4)]
        for cut in range(choose_repetitions(3, 12)):
            with disk.mount(), running_keystead(data, *OPTIONS) as service:
                for writer in writers:
                    (writer.verify if cut else writer.create_bucket)(service.create_s3_client())
                cut_power_under_load(service, disk, writers, random.randint(20, 80))
        with disk.mount(), running_keystead(data, *OPTIONS) as service:
            for writer in writers:
                writer.verify(service.create_s3_client())
                writer.delete_noncurrent_versions(service.create_s3_client())
            reclaim_space(service)
            for writer in writers:
                writer.verify(service.create_s3_client())
    assert "bytes expected" not in (data / "logs" / "object-store.log").read_text(), "a volume became read-only"
