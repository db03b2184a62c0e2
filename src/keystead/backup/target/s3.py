"""A backup target in a bucket of Amazon S3, or of a storage system that speaks its protocol."""

import io
from collections.abc import Iterator
from contextlib import closing, suppress
from functools import lru_cache
from typing import IO, Final

from keystead.backup.state.state_files import S3Settings
from keystead.backup.target.targets import DOWNLOAD_PIECE_BYTES
from keystead.transport.s3 import (
    AccessDeniedError,
    Bucket,
    NoSuchObjectError,
    StoreError,
    UnsupportedRequestError,
    convert_errors,
)

_READ_TIMEOUT_SECONDS: Final = 20


@lru_cache(maxsize=2)  # a change of settings uses the old and the new ones
def _connect(bucket: str, settings: S3Settings, max_attempts: int) -> Bucket:
    return Bucket(
        bucket,
        max_attempts,
        _READ_TIMEOUT_SECONDS,
        ca_bundle=settings.ca_bundle,
        region_name=settings.region,
        endpoint_url=settings.endpoint,
        aws_access_key_id=settings.access_key_id,
        aws_secret_access_key=settings.secret_access_key,
    )


class BucketTarget:
    """The S3 objects of one continuous backup. The methods are documented in ``BackupTarget``."""

    def __init__(self, bucket: str, prefix: str, settings: S3Settings, max_attempts: int) -> None:
        """``prefix`` ends with a slash. Raises PeerUnavailable if the settings are invalid."""
        self.bucket = _connect(bucket, settings, max_attempts)
        self.prefix = prefix

    def list_names(self, after: str) -> list[str]:
        """Return the object names that sort after the given name."""
        pages = self.bucket.list_pages("list_objects_v2", Prefix=self.prefix, StartAfter=self.prefix + after)
        with convert_errors():
            return [entry["Key"].removeprefix(self.prefix) for page in pages for entry in page.get("Contents", ())]

    def exists(self, name: str) -> bool:
        """Return whether an object with this name exists."""
        try:
            return self.bucket.exists(self.prefix + name)
        except AccessDeniedError:
            if self._is_listed(name):
                raise
            return False

    def read(self, name: str, max_bytes: int) -> bytes | None:
        """Return at most the first ``max_bytes`` of an object; None if it does not exist."""
        try:
            with convert_errors():
                response = self.bucket.client.get_object(Bucket=self.bucket.name, Key=self.prefix + name)
                with closing(response["Body"]) as body:
                    return bytes(body.read() if response["ContentLength"] <= max_bytes else body.read(max_bytes))
        except NoSuchObjectError:
            return None
        except AccessDeniedError:
            if self._is_listed(name):
                raise
            return None

    def _is_listed(self, name: str) -> bool:
        """Ceph before April 2026 answers 403 for a missing object if the access key may list only a prefix."""
        key = self.prefix + name
        pages = self.bucket.list_pages("list_objects_v2", Prefix=key)
        with convert_errors():
            return any(entry["Key"] == key for page in pages for entry in page.get("Contents", ()))

    def create(self, name: str, content: bytes) -> None:
        """Store a new object."""
        self.upload(name, io.BytesIO(content))

    def upload(self, name: str, file: IO[bytes]) -> None:
        """Store a new object from a file, in several parts if it is large."""
        self.bucket.create(self.prefix + name, file)

    def list_children(self) -> list[str]:
        """Return the names of the objects and of the common prefixes."""
        pages = self.bucket.list_pages("list_objects_v2", Prefix=self.prefix, Delimiter="/")
        keys = []
        with convert_errors():
            for page in pages:
                keys += [entry["Key"] for entry in page.get("Contents", ())]
                keys += [entry["Prefix"] for entry in page.get("CommonPrefixes", ())]
        return [key.removeprefix(self.prefix).rstrip("/") for key in keys]

    def download(self, name: str) -> Iterator[bytes]:
        """Yield the content of an object, piece by piece."""
        with convert_errors():
            response = self.bucket.client.get_object(Bucket=self.bucket.name, Key=self.prefix + name)
            with closing(response["Body"]) as body:
                yield from body.iter_chunks(DOWNLOAD_PIECE_BYTES)

    def remove(self, name: str) -> None:
        """Delete an object, if it exists."""
        with suppress(NoSuchObjectError), convert_errors():
            self.bucket.client.delete_object(Bucket=self.bucket.name, Key=self.prefix + name)

    def keeps_deleted_versions(self, name: str) -> bool:
        """Return whether the bucket has or had versioning."""
        with suppress(StoreError), convert_errors():
            return self.bucket.client.get_bucket_versioning(Bucket=self.bucket.name).get("Status") in {
                "Enabled",
                "Suspended",
            }
        # Without that permission, ask about an object. Garage gives a version ID to each PUT, but keeps no versions.
        with convert_errors():
            response = self.bucket.client.head_object(Bucket=self.bucket.name, Key=self.prefix + name)
        return response.get("VersionId") not in {None, "", "null"}

    def probe_overwriting(self, name: str) -> bool:
        """Write a test object, and return whether the store fails to enforce ``If-None-Match``."""
        return self.bucket.probe_overwriting(self.prefix + name)

    def list_hidden_names(self) -> set[str]:
        """Return the names of the objects that still have a version behind a delete marker."""
        stored: set[str] = set()
        deleted: set[str] = set()
        with suppress(UnsupportedRequestError), convert_errors():
            for page in self.bucket.list_pages("list_object_versions", Prefix=self.prefix):
                stored.update(version["Key"] for version in page.get("Versions", ()))
                deleted.update(marker["Key"] for marker in page.get("DeleteMarkers", ()) if marker["IsLatest"])
        return {key.removeprefix(self.prefix) for key in stored & deleted}
