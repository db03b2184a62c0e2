"""Unmodified clients of Amazon S3 store and read objects through the storage service."""

import os
from pathlib import Path

import pytest
from boto3.s3.transfer import TransferConfig

from keystead.host.data_directory import OBJECT_STORE_DIRECTORY
from tests.acceptance.clients.programs import BIN, PROGRAMS, run_client_program
from tests.acceptance.service import Service, run_aws_command

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("storage")]
PARQUET = (BIN / "python", PROGRAMS / "parquet_client.py")
S3_ENCRYPTION = (BIN / "python", PROGRAMS / "s3_encryption_client.py")
MIB = 1024 * 1024
LINE = b"a line that nobody else may read\n"


def test_boto3_transfers_files_in_parts(storage: Service, tmp_path: Path) -> None:
    """Several at a time, there and back; the object store never has the plaintext."""
    client = storage.create_s3_client()
    client.create_bucket(Bucket="in-parts")
    sent, received = tmp_path / "sent", tmp_path / "received"
    sent.write_bytes(LINE * (12 * MIB // len(LINE)))
    config = TransferConfig(multipart_threshold=5 * MIB, multipart_chunksize=5 * MIB)
    client.upload_file(str(sent), "in-parts", "file", Config=config)
    assert "-" in client.head_object(Bucket="in-parts", Key="file")["ETag"]
    client.download_file("in-parts", "file", str(received), Config=config)
    assert received.read_bytes() == sent.read_bytes()
    volumes = list((storage.data / OBJECT_STORE_DIRECTORY).rglob("in-parts*.dat"))
    assert sum(path.stat().st_size for path in volumes) > sent.stat().st_size
    assert not [path for path in volumes if LINE in path.read_bytes()]


def test_pyarrow_reads_a_parquet_file_by_ranges(storage: Service) -> None:
    """It reads the end of the file first, then only the columns and rows that it needs."""
    storage.create_s3_client().create_bucket(Bucket="tables")
    answer = run_client_program(storage, PARQUET, {"file": "tables/numbers.parquet"})
    assert answer == {"groups": 10, "numbers": list(range(70_000, 70_010)), "same": True}


def test_the_s3_encryption_client_encrypts_on_top(storage: Service) -> None:
    """With a data key from the same service, so that the storage service itself never has the plaintext."""
    storage.create_s3_client().create_bucket(Bucket="twice")
    key = storage.create_client().create_key()["KeyMetadata"]["KeyId"]
    answer = run_client_program(storage, S3_ENCRYPTION, {"bucket": "twice", "key": key, "text": LINE.decode()})
    assert answer == {"opened": LINE.decode(), "has plaintext": False}


def test_aws_s3_sync_sends_only_what_changed(storage: Service, tmp_path: Path) -> None:
    """It compares sorted listings, so names must come in the order of their bytes, whatever the object store does."""
    there, back = tmp_path / "there", tmp_path / "back"
    names = ("a/b", "a-b", "a.b", "a0", "with space/ümläut+&", "deep/er/file")
    for name in names:
        (there / name).parent.mkdir(parents=True, exist_ok=True)
        (there / name).write_text(name)
        os.utime(there / name, (0, 0))  # S3 tells whole seconds: a file of the same one would count as newer
    assert run_aws_command(storage, "mb", "s3://synchronized", of="s3").returncode == 0
    first = run_aws_command(storage, "sync", "--no-progress", str(there), "s3://synchronized", of="s3")
    assert len(first.stdout.splitlines()) == len(names), first.stderr
    assert run_aws_command(storage, "sync", "--delete", str(there), "s3://synchronized", of="s3").stdout == ""
    assert run_aws_command(storage, "sync", "s3://synchronized", str(back), of="s3").returncode == 0
    assert [(back / name).read_text() for name in names] == list(names)
