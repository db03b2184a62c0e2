"""A small S3 server that can behave like the stores that tests cannot run."""

import base64
import hashlib
import re
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from ssl import SSLContext
from threading import Thread
from urllib.parse import parse_qs, unquote, urlsplit

PAGE_SIZE = 3
"""Entries in one answer of the storage service."""


class Bucket(ThreadingHTTPServer):
    """It rejects boto3's checksums, as Google Cloud Storage does, and requires Content-MD5, as Object Lock does."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), BucketRequestHandler)
        self.objects: dict[str, bytes] = {}
        self.is_closed = False
        """Whether it denies everything."""
        self.denies_missing_objects = False
        """Whether it answers 403 in place of 404, as Ceph did for a key that may list only a prefix."""
        self.conditions = "enforced"
        """If-None-Match can also be "ignored", as by Garage, or "rejected", as by Backblaze B2."""
        self.version_id = "null"
        self.client_ports: set[int] = set()


class BucketRequestHandler(BaseHTTPRequestHandler):
    """Answers requests for ``/bucket/KEY``."""

    server: Bucket
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        """Return an object, or a list of objects and folders."""
        key, query = self._parse_target()
        if self.server.is_closed or "?version" in self.path:
            self._refuse(403, "AccessDenied")
        elif not key:
            self._answer(200, self._render_listing(query).encode())
        elif key not in self.server.objects and self.server.denies_missing_objects:
            self._refuse(403, "AccessDenied")
        elif key not in self.server.objects:
            self._refuse(404, "NoSuchKey")
        else:
            content, piece = self.server.objects[key], re.match(r"bytes=0-(\d+)", self.headers.get("Range", ""))
            self._answer(206 if piece else 200, content[: int(piece[1]) + 1] if piece else content)

    def do_HEAD(self) -> None:
        """Tell whether there is an object."""
        key, _ = self._parse_target()
        missing = 403 if self.server.denies_missing_objects else 404
        self.send_response(403 if self.server.is_closed else 200 if key in self.server.objects else missing)
        self.send_header("x-amz-version-id", self.server.version_id)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def do_PUT(self) -> None:
        """Store an object that does not exist."""
        key, _ = self._parse_target()
        content = self.rfile.read(int(self.headers["Content-Length"]))
        checksum = base64.b64encode(hashlib.md5(content, usedforsecurity=False).digest()).decode()
        conditions = self.server.conditions if self.headers["If-None-Match"] == "*" else "ignored"
        if self.server.is_closed:
            self._refuse(403, "AccessDenied")
        elif "x-amz-sdk-checksum-algorithm" in self.headers:
            self._refuse(403, "SignatureDoesNotMatch")
        elif self.headers["Content-MD5"] != checksum:
            self._refuse(400, "BadDigest")
        elif conditions == "rejected":
            self._refuse(501, "NotImplemented")
        elif conditions == "enforced" and key in self.server.objects:
            self._refuse(412, "PreconditionFailed")
        else:
            self.server.objects[key] = content
            self._answer(200, b"")

    def do_DELETE(self) -> None:
        """Delete an object."""
        self.server.objects.pop(self._parse_target()[0], None)
        self._answer(204, b"")

    def _parse_target(self) -> tuple[str, dict[str, str]]:
        self.server.client_ports.add(self.client_address[1])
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


@contextmanager
def running_bucket(tls: SSLContext | None = None) -> Iterator[Bucket]:
    """Serve a bucket on a loopback port."""
    with Bucket() as server:
        if tls is not None:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        thread = Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()


def write_settings(file: Path, server: Bucket) -> None:
    """Write the file for ``--s3-settings``."""
    file.touch(0o600)
    endpoint = f"http://127.0.0.1:{server.server_port}"
    file.write_text(f'access_key_id = "id"\nsecret_access_key = "secret"\nendpoint = "{endpoint}"\n')
