"""An audit archive in a bucket of Amazon S3 or of an S3-compatible store.

Credentials, region and endpoint come from the standard AWS SDK configuration. A bucket with Object Lock and a default
retention period protects the audit files even from the archiver's own credentials.
"""

import io
from collections.abc import Iterator
from typing import Final
from urllib.parse import urlsplit

from keystead.errors import FormatError
from keystead.services.archiver import archives
from keystead.transport.s3 import Bucket, ObjectExistsError, convert_errors

_MAX_ATTEMPTS: Final = 4
_READ_TIMEOUT_SECONDS: Final = 30


class BucketArchive(archives.Archive):
    """An archive in a bucket, below a prefix."""

    _lists_in_order = True

    def __init__(self, url: str, authorities: str = "") -> None:
        """``url`` has the format ``s3://BUCKET/PREFIX``; raises FormatError, PeerUnavailable."""
        parts = urlsplit(url)
        if not parts.netloc or parts.query or parts.fragment:
            raise FormatError("the URL of an archive must have the format s3://BUCKET/PREFIX")
        self.name = url
        self._bucket = Bucket(parts.netloc, _MAX_ATTEMPTS, _READ_TIMEOUT_SECONDS, ca_bundle=authorities or None)
        self._prefix = f"{directory}/" if (directory := parts.path.strip("/")) else ""

    def list_trails(self) -> list[str]:
        """Return the names of all audit trails."""
        directories = (
            entry["Prefix"] for page in self._list_pages(self._prefix) for entry in page.get("CommonPrefixes", ())
        )
        return archives.filter_valid_trail_names(
            directory.removeprefix(self._prefix).rstrip("/") for directory in directories
        )

    def _iter_names(self, trail: str, first: int) -> Iterator[str]:
        directory = f"{self._prefix}{trail}/"
        after = directory + archives.format_audit_file_name(first - 1) if first > 0 else directory
        names = (entry["Key"] for page in self._list_pages(directory, after) for entry in page.get("Contents", ()))
        return (name.removeprefix(directory) for name in names)

    def _has_file(self, trail: str, name: str) -> bool:
        # Some policies answer 403 when asked for an object that does not exist, so this asks for a list.
        key = self._make_object_key(trail, name)
        return any(entry["Key"] == key for page in self._list_pages(key) for entry in page.get("Contents", ()))

    def _read_file(self, trail: str, name: str, size: int) -> bytes:
        range_option = {} if size < 0 else {"Range": f"bytes=0-{size - 1}"}
        with convert_errors():
            response = self._bucket.client.get_object(
                Bucket=self._bucket.name, Key=self._make_object_key(trail, name), **range_option
            )
            return bytes(response["Body"].read())

    def _create_file(self, trail: str, name: str, content: bytes) -> bool:
        try:
            self._bucket.create(self._make_object_key(trail, name), io.BytesIO(content))
        except ObjectExistsError:
            return False
        return True

    def _make_object_key(self, trail: str, name: str) -> str:
        return f"{self._prefix}{trail}/{name}"

    def _list_pages(self, prefix: str, after: str = "") -> Iterator[dict[str, list[dict[str, str]]]]:
        return self._bucket.list_pages("list_objects_v2", Prefix=prefix, Delimiter="/", StartAfter=after)
