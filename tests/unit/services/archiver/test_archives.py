"""Archives in directories and buckets keep the same promises."""

import gzip
import re
import shutil
import ssl
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from keystead.bootstrap.archiver import open_archive, open_destinations
from keystead.errors import OperatorError, PeerUnavailable, TrailBroken
from keystead.host.config.schema import AuditConfiguration
from keystead.host.system import HostDisk
from keystead.host.volumes import find_missing_volume
from keystead.identifiers import ModuleId
from keystead.services.archiver import archives
from keystead.services.archiver.archives import Archive, choose_next_trail_name
from tests.certificates import create_localhost_certificate
from tests.simulators.bucket import Bucket, running_bucket

TRAIL_ID = "0" * 31 + "1"


@pytest.fixture
def bucket(monkeypatch: pytest.MonkeyPatch) -> Iterator[Bucket]:
    """Return a running storage service that AWS clients of this process use."""
    with running_bucket() as server:
        settings = {
            "AWS_ENDPOINT_URL_S3": f"http://127.0.0.1:{server.server_port}",
            "AWS_ACCESS_KEY_ID": "archiver",
            "AWS_SECRET_ACCESS_KEY": "secret",
            "AWS_DEFAULT_REGION": "eu-central-1",
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_CONFIG_FILE": "/dev/null",
            "AWS_SHARED_CREDENTIALS_FILE": "/dev/null",
        }
        for name, value in settings.items():
            monkeypatch.setenv(name, value)
        yield server


@pytest.fixture(params=["directory", "bucket"])
def archive(request: pytest.FixtureRequest, tmp_path: Path) -> Archive:
    """Return an empty archive."""
    if request.param == "directory":
        return open_archive(str(tmp_path))
    request.getfixturevalue("bucket")
    return open_archive("s3://bucket/audit/trails/")


def test_the_first_file_of_a_pruned_trail_is_found(archive: Archive) -> None:
    for number in (100, 9, 11):
        archive.store(TRAIL_ID, number, b"content", compress=True)
    assert archive.find_first_number(TRAIL_ID) == 9


def test_audit_files_are_stored_once(archive: Archive) -> None:
    """Storing the same part again, as after an interruption, changes nothing. Another one is refused."""
    archive.store(TRAIL_ID, 1, b"one")
    archive.store(TRAIL_ID, 1, b"one")
    with pytest.raises(TrailBroken, match=r"audit file 1 .* different content"):
        archive.store(TRAIL_ID, 1, b"other")
    assert (archive.read(TRAIL_ID, 1), archive.read(TRAIL_ID, 1, 2)) == (b"one", b"on")
    assert [archive.has_audit_file(TRAIL_ID, part) for part in (1, 2)] == [True, False]


@pytest.mark.parametrize("conditions", ["ignored", "rejected"])
def test_a_store_without_conditional_writes_keeps_the_first_audit_file(bucket: Bucket, conditions: str) -> None:
    bucket.conditions = conditions
    test_audit_files_are_stored_once(open_archive("s3://bucket"))


@pytest.mark.slow
def test_audit_trails_and_files_are_listed_in_order(archive: Archive) -> None:
    """However many there are."""
    for trail in (f"{TRAIL_ID}-10", TRAIL_ID, f"{TRAIL_ID}-2", "f" * 32, "a" * 32):
        archive.store(trail, 1, b"")
    for part in (12, 2, 100, 11, 3):
        archive.store(TRAIL_ID, part, b"")
    assert archive.list_trails() == [TRAIL_ID, f"{TRAIL_ID}-2", f"{TRAIL_ID}-10", "a" * 32, "f" * 32]
    assert archive.list_audit_file_numbers(TRAIL_ID) == [1, 2, 3, 11, 12, 100]
    assert archive.list_audit_file_numbers(TRAIL_ID, 11) == [11, 12, 100]
    assert choose_next_trail_name(ModuleId(bytes.fromhex(TRAIL_ID)), archive.list_trails()) == f"{TRAIL_ID}-11"
    assert choose_next_trail_name(ModuleId(bytes(16)), archive.list_trails()) == "0" * 32


def unmount(archive: Archive) -> None:
    """Remove the directory of an archive."""
    shutil.rmtree(archive.name)


@pytest.mark.parametrize(
    "call",
    [
        lambda one: one.list_trails(),
        lambda one: one.has_audit_file(TRAIL_ID, 1),
        lambda one: one.read(TRAIL_ID, 1),
        lambda one: one.store(TRAIL_ID, 1, b"one"),
    ],
    ids=["list", "look", "read", "store"],
)
def test_a_failure_is_reported(call: Callable[[Archive], object], bucket: Bucket, tmp_path: Path) -> None:
    """A directory that is gone is not created again: its disk may not be mounted."""
    bucket.is_closed = True
    with pytest.raises(PeerUnavailable, match=r"AccessDenied|403"):
        call(open_archive("s3://bucket"))
    (tmp_path / "archive").mkdir()
    archive = open_archive(str(tmp_path / "archive"))
    unmount(archive)
    with pytest.raises(FileNotFoundError):
        call(archive)
    assert not (tmp_path / "archive").exists()


def test_nothing_is_written_below_the_mount_point_of_a_volume_that_is_not_mounted(tmp_path: Path) -> None:
    (tmp_path / "etc").mkdir()
    (tmp_path / "proc").symlink_to("/proc")
    (tmp_path / "archive").mkdir()
    archive = archives.DirectoryArchive(tmp_path / "archive", HostDisk, partial(find_missing_volume, system=tmp_path))
    (tmp_path / "etc/fstab").write_text(f"server:/trails {tmp_path}/archive nfs nofail")
    for call in (archive.list_trails, partial(archive.store, TRAIL_ID, 1, b"one")):
        with pytest.raises(FileNotFoundError, match="not mounted"):
            call()
    assert not list((tmp_path / "archive").iterdir())


@pytest.mark.parametrize("place", ["s3://", "s3://bucket?region=here", "https://bucket.example/"])
def test_an_invalid_archive_location_is_rejected(place: str) -> None:
    with pytest.raises(OperatorError, match=re.escape(place)):
        open_archive(place)


def test_a_trail_can_mix_both_forms_and_nothing_is_rewritten(archive: Archive) -> None:
    content = b"record" * 100
    assert archive.is_compressed() is None
    for part, compress in ((1, False), (2, True), (1, True), (2, False), (2, True)):
        archive.store(TRAIL_ID, part, content, compress=compress)
    assert archive.list_audit_file_numbers(TRAIL_ID) == [1, 2]
    assert [archive.read(TRAIL_ID, part) for part in (2, 1, 2)] == [content] * 3
    assert archive.read(TRAIL_ID, 2, 60) == content[:60]
    with pytest.raises(TrailBroken, match="different content"):
        archive.store(TRAIL_ID, 2, b"other")


def test_a_damaged_or_oversized_file_is_not_decompressed(monkeypatch) -> None:
    monkeypatch.setattr(archives, "_MAX_DECOMPRESSED_BYTES", 100)
    whole = gzip.compress(b"record")
    for damaged in (whole[:-1], whole + whole, b"text", gzip.compress(bytes(1000))):
        assert archives.decompress(damaged, -1) == damaged


@pytest.mark.usefixtures("bucket")
@pytest.mark.parametrize("is_in_chart", [False, True])
def test_the_archiver_trusts_a_private_authority(tmp_path, monkeypatch, is_in_chart) -> None:
    certificate, key = create_localhost_certificate(tmp_path)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    if is_in_chart:
        monkeypatch.setenv("AWS_CA_BUNDLE", str(certificate))
    authorities = "" if is_in_chart else str(certificate)
    with running_bucket(tls) as server:
        monkeypatch.setenv("AWS_ENDPOINT_URL_S3", f"https://localhost:{server.server_port}")
        (archive,), _ = open_destinations(
            AuditConfiguration("", "", "", ["s3://bucket"], bucket_authorities=authorities)
        )
        assert archive.list_trails() == []
