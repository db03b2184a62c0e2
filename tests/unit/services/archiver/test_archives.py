"""Archives in directories and buckets keep the same promises."""

import re
import shutil
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from urllib.parse import parse_qs, unquote, urlsplit

import pytest

from keystead.bootstrap.archiver import open_archive
from keystead.errors import OperatorError, PeerUnavailable, TrailBroken
from keystead.identifiers import ModuleId
from keystead.services.archiver.archives import Archive, choose_next_trail_name

TRAIL_ID = "0" * 31 + "1"
PAGE_SIZE = 3
"""Entries in one answer of the storage service."""


class Bucket(ThreadingHTTPServer):
    """A storage service on this host, with the four requests that the archive sends."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), BucketRequestHandler)
        self.objects: dict[str, bytes] = {}
        self.is_closed = False
        """Whether it denies everything."""


class BucketRequestHandler(BaseHTTPRequestHandler):
    """Answers requests for ``/bucket/KEY``."""

    server: Bucket
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        """Return an object, or a list of objects and folders."""
        key, query = self._parse_target()
        if self.server.is_closed:
            self._refuse(403, "AccessDenied")
        elif not key:
            self._answer(200, self._render_listing(query).encode())
        elif key not in self.server.objects:
            self._refuse(404, "NoSuchKey")
        else:
            content, piece = self.server.objects[key], re.match(r"bytes=0-(\d+)", self.headers.get("Range", ""))
            self._answer(206 if piece else 200, content[: int(piece[1]) + 1] if piece else content)

    def do_HEAD(self) -> None:
        """Tell whether there is an object."""
        key, _ = self._parse_target()
        self.send_response(403 if self.server.is_closed else 200 if key in self.server.objects else 404)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def do_PUT(self) -> None:
        """Store an object that does not exist."""
        key, _ = self._parse_target()
        content = self.rfile.read(int(self.headers["Content-Length"]))
        if self.headers.get("Content-Encoding") == "aws-chunked":
            content = decode_chunked_body(content)
        assert self.headers["If-None-Match"] == "*"
        if self.server.is_closed:
            self._refuse(403, "AccessDenied")
        elif key in self.server.objects:
            self._refuse(412, "PreconditionFailed")
        else:
            self.server.objects[key] = content
            self._answer(200, b"")

    def _parse_target(self) -> tuple[str, dict[str, str]]:
        parts = urlsplit(self.path)
        bucket, _, key = unquote(parts.path).lstrip("/").partition("/")
        assert bucket == "bucket"
        return key, {name: values[0] for name, values in parse_qs(parts.query).items()}

    def _render_listing(self, query: dict[str, str]) -> str:
        prefix = query.get("prefix", "")
        after = query.get("continuation-token") or query.get("start-after", "")
        found = {}
        for key in sorted(self.server.objects):
            if key.startswith(prefix):
                name, slash, _ = key.removeprefix(prefix).partition("/")
                found[prefix + name + slash] = f"<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>"
                if not slash:
                    found[key] = f"<Contents><Key>{key}</Key></Contents>"
        page = [name for name in found if name > after][: PAGE_SIZE + 1]
        more = f"<NextContinuationToken>{page[-2]}</NextContinuationToken>" if len(page) > PAGE_SIZE else ""
        entries = "".join(found[name] for name in page[:PAGE_SIZE])
        return (
            f"<ListBucketResult><IsTruncated>{str(bool(more)).lower()}</IsTruncated>{more}{entries}</ListBucketResult>"
        )

    def _refuse(self, status: int, code: str) -> None:
        self._answer(status, f"<Error><Code>{code}</Code><Message>no</Message></Error>".encode())

    def _answer(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Log nothing."""


def decode_chunked_body(content: bytes) -> bytes:
    """Return the data of a body with a checksum behind it."""
    size, _, rest = content.partition(b"\r\n")
    return rest[: int(size.partition(b";")[0], 16)]


@pytest.fixture
def bucket(monkeypatch: pytest.MonkeyPatch) -> Iterator[Bucket]:
    """Return a running storage service that AWS clients of this process use."""
    with Bucket() as server:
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
        thread = Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@pytest.fixture(params=["directory", "bucket"])
def archive(request: pytest.FixtureRequest, tmp_path: Path) -> Archive:
    """Return an empty archive."""
    if request.param == "directory":
        return open_archive(str(tmp_path))
    request.getfixturevalue("bucket")
    return open_archive("s3://bucket/audit/trails/")


def test_audit_files_are_stored_once(archive: Archive) -> None:
    """Storing the same part again, as after an interruption, changes nothing. Another one is refused."""
    archive.store(TRAIL_ID, 1, b"one")
    archive.store(TRAIL_ID, 1, b"one")
    with pytest.raises(TrailBroken, match=r"audit file 1 .* different content"):
        archive.store(TRAIL_ID, 1, b"other")
    assert (archive.read(TRAIL_ID, 1), archive.read(TRAIL_ID, 1, 2)) == (b"one", b"on")
    assert [archive.has_audit_file(TRAIL_ID, part) for part in (1, 2)] == [True, False]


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


@pytest.mark.parametrize("place", ["s3://", "s3://bucket?region=here", "https://bucket.example/"])
def test_an_invalid_archive_location_is_rejected(place: str) -> None:
    with pytest.raises(OperatorError, match=re.escape(place)):
        open_archive(place)
