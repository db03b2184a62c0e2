"""A backup target in a bucket of Amazon S3, or of a storage system that speaks its protocol."""

import math
import os
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import IO, Any, Final

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from keystead.backup.state.state_files import S3Settings
from keystead.backup.target.targets import DOWNLOAD_PIECE_BYTES
from keystead.errors import PeerUnavailable

MAX_SINGLE_UPLOAD_BYTES: Final = 1024 * 1024 * 1024
"""Well below the 5 GB that Amazon S3 accepts in one request."""
MIN_PART_BYTES: Final = 16 * 1024 * 1024
_MAX_PARTS: Final = 10_000
_S3_CLIENT_CONFIG: Final = Config(
    connect_timeout=5,
    read_timeout=20,
    # AWS_ENDPOINT_URL_S3 may name Keystead's own storage service.
    ignore_configured_endpoint_urls=True,
)
_NOT_FOUND_CODES: Final = frozenset({"NoSuchKey", "404"})
"""A response to HEAD has no error code, so boto3 reports its status."""


class BucketTarget:
    """The S3 objects of one continuous backup. The methods are documented in ``BackupTarget``."""

    def __init__(self, bucket: str, prefix: str, settings: S3Settings, max_attempts: int) -> None:
        """``prefix`` ends with a slash. Raises PeerUnavailable if the settings are invalid."""
        self._bucket = bucket
        self._prefix = prefix
        with _convert_errors():
            self._client: Any = boto3.Session().client(  # its methods are created at run time
                "s3",
                region_name=settings.region,
                endpoint_url=settings.endpoint,
                verify=settings.ca_bundle or True,
                aws_access_key_id=settings.access_key_id,
                aws_secret_access_key=settings.secret_access_key,
                config=_S3_CLIENT_CONFIG.merge(
                    Config(retries={"mode": "standard", "total_max_attempts": max_attempts})
                ),
            )

    def list_names(self, after: str) -> list[str]:
        """Return the object names that sort after the given name."""
        pages = self._client.get_paginator("list_objects_v2").paginate(
            Bucket=self._bucket, Prefix=self._prefix, StartAfter=self._prefix + after
        )
        with _convert_errors():
            return [entry["Key"].removeprefix(self._prefix) for page in pages for entry in page.get("Contents", ())]

    def exists(self, name: str) -> bool:
        """Return whether an object with this name exists."""
        try:
            with _convert_errors():
                self._client.head_object(Bucket=self._bucket, Key=self._prefix + name)
        except _NoSuchObjectError:
            return False
        return True

    def read(self, name: str, max_bytes: int) -> bytes | None:
        """Return at most the first ``max_bytes`` of an object; None if it does not exist."""
        try:
            with _convert_errors():
                response = self._client.get_object(Bucket=self._bucket, Key=self._prefix + name)
                with closing(response["Body"]) as body:
                    return bytes(body.read() if response["ContentLength"] <= max_bytes else body.read(max_bytes))
        except _NoSuchObjectError:
            return None

    def create(self, name: str, content: bytes) -> None:
        """Store a new object."""
        self._put(name, content)

    def upload(self, name: str, file: IO[bytes]) -> None:
        """Store a new object from a file, in several parts if it is large."""
        size = file.seek(0, os.SEEK_END)
        file.seek(0)
        if size <= MAX_SINGLE_UPLOAD_BYTES:
            self._put(name, file)
        else:
            self._upload_in_parts(name, file, max(MIN_PART_BYTES, math.ceil(size / _MAX_PARTS)))

    def _upload_in_parts(self, name: str, file: IO[bytes], part_bytes: int) -> None:
        upload = {"Bucket": self._bucket, "Key": self._prefix + name}
        with _convert_errors():
            upload["UploadId"] = self._client.create_multipart_upload(**upload)["UploadId"]
        try:
            with _convert_errors():
                parts = []
                for number, content in enumerate(iter(partial(file.read, part_bytes), b""), 1):
                    response = self._client.upload_part(**upload, PartNumber=number, Body=content)
                    parts.append({"PartNumber": number, "ETag": response["ETag"]})
                self._client.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts}, IfNoneMatch="*")
        except (OSError, PeerUnavailable):
            with suppress(PeerUnavailable), _convert_errors():  # the first error says more
                self._client.abort_multipart_upload(**upload)
            raise

    def list_children(self) -> list[str]:
        """Return the names of the objects and of the common prefixes."""
        pages = self._client.get_paginator("list_objects_v2").paginate(
            Bucket=self._bucket, Prefix=self._prefix, Delimiter="/"
        )
        keys = []
        with _convert_errors():
            for page in pages:
                keys += [entry["Key"] for entry in page.get("Contents", ())]
                keys += [entry["Prefix"] for entry in page.get("CommonPrefixes", ())]
        return [key.removeprefix(self._prefix).rstrip("/") for key in keys]

    def download(self, name: str) -> Iterator[bytes]:
        """Yield the content of an object, piece by piece."""
        with _convert_errors():
            response = self._client.get_object(Bucket=self._bucket, Key=self._prefix + name)
            with closing(response["Body"]) as body:
                yield from body.iter_chunks(DOWNLOAD_PIECE_BYTES)

    def remove(self, name: str) -> None:
        """Delete an object, if it exists."""
        with suppress(_NoSuchObjectError), _convert_errors():
            self._client.delete_object(Bucket=self._bucket, Key=self._prefix + name)

    def _put(self, name: str, content: bytes | IO[bytes]) -> None:
        with _convert_errors():
            try:
                self._client.put_object(Bucket=self._bucket, Key=self._prefix + name, Body=content, IfNoneMatch="*")
            except ClientError as error:
                if error.response.get("Error", {}).get("Code") != "NotImplemented":
                    raise
                raise PeerUnavailable(f"a target must support PutObject with If-None-Match: {error}") from None


class _NoSuchObjectError(PeerUnavailable):
    """The object does not exist."""


@contextmanager
def _convert_errors() -> Iterator[None]:
    """Convert boto3's errors, and errors from malformed S3 responses, to PeerUnavailable."""
    try:
        yield
    except ClientError as error:
        is_missing = error.response.get("Error", {}).get("Code") in _NOT_FOUND_CODES
        raise (_NoSuchObjectError if is_missing else PeerUnavailable)(str(error)) from None
    except (BotoCoreError, ValueError) as error:
        raise PeerUnavailable(str(error)) from None
    except KeyError as error:
        raise PeerUnavailable(f"the field {error} is missing from the S3 server's response") from None
