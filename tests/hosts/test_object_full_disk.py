"""The embedded object store recovers by itself after another program has filled its disk. This needs root."""

import os
from contextlib import suppress

import pytest
from botocore.exceptions import ClientError

from keystead.host.data_directory import OBJECT_STORE_DIRECTORY
from tests.acceptance.s3_model.targets import NO_RETRIES
from tests.acceptance.service import run_keystead_command, running_keystead
from tests.cluster.control_plane import poll_until
from tests.hosts.object_disk import OPTIONS, Disk

pytestmark = pytest.mark.slow
KEYS = [str(number) for number in range(30)]


def fill_disk(path):
    with path.open("wb") as file:
        for size in (2**26, 2**20, 2**12):
            with suppress(OSError):
                while True:
                    os.posix_fallocate(file.fileno(), path.stat().st_size, size)


def count_failures(call):
    failures = 0
    for key in KEYS:
        try:
            call(Bucket="bucket", Key=key)
        except ClientError:
            failures += 1
    return failures


def test_writes_resume_once_the_disk_has_space_again(tmp_path):
    data = tmp_path / "data"
    with running_keystead(data):
        disk = Disk(tmp_path / "image", data / OBJECT_STORE_DIRECTORY)
    filler = data / OBJECT_STORE_DIRECTORY / "filler"
    with disk.mount(), running_keystead(data, *OPTIONS) as service:
        s3 = service.create_s3_client(retries=NO_RETRIES)
        s3.create_bucket(Bucket="bucket", ObjectLockEnabledForBucket=True)
        s3.put_object(Bucket="bucket", Key="kept", Body=b"content")
        assert not count_failures(s3.put_object)
        fill_disk(filler)
        poll_until(lambda: count_failures(s3.delete_object), "a write that fails in the store")
        assert "too full for new objects" in run_keystead_command("status", "--json", "--data", str(data)).stdout
        filler.unlink()
        service.wait_for_line("disk has space again")
        poll_until(lambda: not count_failures(s3.put_object), "successful writes")
        assert s3.get_object(Bucket="bucket", Key="kept")["Body"].read() == b"content"
