"""Serves a directory as a read-only S3 bucket that answers each request after a delay."""

import threading
import time
from bisect import bisect_right
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Final
from urllib.parse import parse_qsl, urlsplit

LATENCY_SECONDS: Final = 0.03
_KEYS_PER_PAGE: Final = 1000


class _BucketServer(ThreadingHTTPServer):
    request_queue_size = 64

    def __init__(self, directory: Path) -> None:
        super().__init__(("127.0.0.1", 0), _RequestHandler)
        self.directory = directory
        self.keys = sorted(f"{path.parent.name}/{path.name}" for path in directory.glob("*/*"))
        self.known_keys = set(self.keys)

    def list_objects(self, query: dict[str, str]) -> str:
        if "delimiter" in query:
            names = (path.name for path in self.directory.iterdir())
            return "".join(f"<CommonPrefixes><Prefix>{name}/</Prefix></CommonPrefixes>" for name in names)
        first = bisect_right(self.keys, query.get("continuation-token") or query["start-after"])
        page = [key for key in self.keys[first : first + _KEYS_PER_PAGE] if key.startswith(query["prefix"])]
        listing = "".join(f"<Contents><Key>{key}</Key></Contents>" for key in page)
        if len(page) == _KEYS_PER_PAGE:
            listing += f"<IsTruncated>true</IsTruncated><NextContinuationToken>{page[-1]}</NextContinuationToken>"
        return listing


class _RequestHandler(BaseHTTPRequestHandler):
    server: _BucketServer
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self) -> None:
        with suppress(ConnectionError):  # the client wanted only the start of a file
            super().handle()

    def do_GET(self) -> None:
        time.sleep(LATENCY_SECONDS)
        url = urlsplit(self.path)
        _, _, key = url.path.strip("/").partition("/")
        if not key:
            listing = self.server.list_objects(dict(parse_qsl(url.query)))
            self._respond(HTTPStatus.OK, f"<ListBucketResult>{listing}</ListBucketResult>".encode())
        elif key in self.server.known_keys:
            self._respond(HTTPStatus.OK, (self.server.directory / key).read_bytes())
        else:
            self._respond(HTTPStatus.NOT_FOUND, b"<Error><Code>NoSuchKey</Code></Error>")

    def _respond(self, status: HTTPStatus, body: bytes) -> None:
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@contextmanager
def serve_as_bucket(directory: Path) -> Iterator[tuple[str, ...]]:
    """Yield the options with which a restore reads a backup target through the bucket."""
    settings = directory.with_suffix(".toml")
    with _BucketServer(directory) as server:
        endpoint = f"http://127.0.0.1:{server.server_port}"
        settings.write_text(f'endpoint = "{endpoint}"\naccess_key_id = "any"\nsecret_access_key = "any"\n')
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield ("--from", "s3://backups", "--s3-settings", str(settings))
        finally:
            server.shutdown()
