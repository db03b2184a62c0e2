"""An audit archive in a bucket of Amazon S3 or of an S3-compatible store.

Credentials, region and endpoint come from the standard AWS SDK configuration. A bucket with Object Lock and a default
retention period protects the audit files even from the archiver's own credentials.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final
from urllib.parse import urlsplit

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from keystead.errors import FormatError, PeerUnavailable
from keystead.services.archiver import archives

_S3_CLIENT_CONFIG: Final = Config(connect_timeout=5, read_timeout=30, retries={"mode": "standard", "max_attempts": 3})


class BucketArchive:
    """An archive in a bucket, below a prefix."""

    def __init__(self, url: str) -> None:
        """``url`` has the format ``s3://BUCKET/PREFIX``; raises FormatError, PeerUnavailable."""
        parts = urlsplit(url)
        if not parts.netloc or parts.query or parts.fragment:
            raise FormatError("the URL of an archive must have the format s3://BUCKET/PREFIX")
        self.name = url
        self._bucket = parts.netloc
        self._prefix = f"{directory}/" if (directory := parts.path.strip("/")) else ""
        with _translate_errors():
            self._client: Any = boto3.client("s3", config=_S3_CLIENT_CONFIG)  # its methods are made at run time

    def list_trails(self) -> list[str]:
        """Return the names of all audit trails."""
        directories = (
            entry["Prefix"] for page in self._list_pages(self._prefix) for entry in page.get("CommonPrefixes", ())
        )
        return archives.filter_valid_trail_names(
            directory.removeprefix(self._prefix).rstrip("/") for directory in directories
        )

    def list_audit_file_numbers(self, trail: str, first: int = 0) -> list[int]:
        """Return the numbers of a trail's audit files in ascending order, starting at ``first``."""
        directory = f"{self._prefix}{trail}/"
        after = directory + archives.format_audit_file_name(first - 1) if first > 0 else directory
        names = (entry["Key"] for page in self._list_pages(directory, after) for entry in page.get("Contents", ()))
        return archives.parse_audit_file_numbers((name.removeprefix(directory) for name in names), first)

    def has_audit_file(self, trail: str, part: int) -> bool:
        """Return whether the archive has file number ``part`` of this audit trail."""
        try:
            with _translate_errors():
                self._client.head_object(Bucket=self._bucket, Key=self._make_object_key(trail, part))
        except _MissingError:
            return False
        return True

    def read(self, trail: str, part: int, size: int = -1) -> bytes:
        """Return an audit file, or only its first ``size`` bytes."""
        range_option = {} if size < 0 else {"Range": f"bytes=0-{size - 1}"}
        with _translate_errors():
            response = self._client.get_object(
                Bucket=self._bucket, Key=self._make_object_key(trail, part), **range_option
            )
            return bytes(response["Body"].read())

    def store(self, trail: str, part: int, content: bytes) -> None:
        """Store an audit file durably. Raises TrailBroken if file number ``part`` exists with different content."""
        try:
            with _translate_errors():
                self._client.put_object(
                    Bucket=self._bucket, Key=self._make_object_key(trail, part), Body=content, IfNoneMatch="*"
                )
        except _AlreadyThereError:
            archives.require_identical_audit_files(self.read(trail, part), content, trail, part)

    def _make_object_key(self, trail: str, part: int) -> str:
        return f"{self._prefix}{trail}/{archives.format_audit_file_name(part)}"

    def _list_pages(self, prefix: str, after: str = "") -> Iterator[dict[str, list[dict[str, str]]]]:
        pages = self._client.get_paginator("list_objects_v2")
        with _translate_errors():
            yield from pages.paginate(Bucket=self._bucket, Prefix=prefix, Delimiter="/", StartAfter=after)


class _AlreadyThereError(PeerUnavailable):
    """The object exists."""


class _MissingError(PeerUnavailable):
    """The object does not exist."""


_EXPECTED_ERRORS: Final = {"PreconditionFailed": _AlreadyThereError, "404": _MissingError}
"""Exception types by S3 error code. A response to HEAD has only its HTTP status as the code."""


@contextmanager
def _translate_errors() -> Iterator[None]:
    """Convert the client's errors to PeerUnavailable."""
    try:
        yield
    except ClientError as error:
        error_type = _EXPECTED_ERRORS.get(error.response.get("Error", {}).get("Code", ""), PeerUnavailable)
        raise error_type(str(error)) from None
    except BotoCoreError as error:
        raise PeerUnavailable(str(error)) from None
