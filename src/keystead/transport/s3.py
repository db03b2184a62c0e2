"""The S3 client of backup targets and audit archives, which also works with stores that differ from Amazon S3."""

import base64
import hashlib
import io
import math
import os
import ssl
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import IO, Any, Final

import boto3
import botocore.session
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError, HTTPClientError
from urllib3.exceptions import HTTPError

from keystead.errors import PeerUnavailable
from keystead.primitives.tls import disable_strict_checks_in_urllib3
from keystead.transport.http.client import describe_proxy

MAX_SINGLE_UPLOAD_BYTES: Final = 1024 * 1024 * 1024
"""Well below the 5 GB that Amazon S3 accepts in one request."""
MIN_PART_BYTES: Final = 16 * 1024 * 1024
_MAX_PARTS: Final = 10_000
_HASHED_PIECE_BYTES: Final = 1024 * 1024
_WITHOUT_PROFILE: Final = {"profile": (None, None, None, None)}
"""Ignores AWS_PROFILE, which may name a profile that only the lost host had."""


class StoreError(PeerUnavailable):
    """The store has responded with an error."""


class NoSuchObjectError(StoreError):
    """The object does not exist."""


class ObjectExistsError(StoreError):
    """The name of a new object is taken."""


class AccessDeniedError(StoreError):
    """The access key lacks a permission."""


class UnsupportedRequestError(StoreError):
    """The store lacks an operation, or one of its options."""


_ERRORS_BY_CODE: Final = {
    "NoSuchKey": NoSuchObjectError,
    "404": NoSuchObjectError,
    "AccessDenied": AccessDeniedError,
    "403": AccessDeniedError,
    "PreconditionFailed": ObjectExistsError,
    "NotImplemented": UnsupportedRequestError,
    "501": UnsupportedRequestError,
}
"""For a response without a body, such as one to HEAD, boto3 reports the status as the code."""


class Bucket:
    """A bucket and its client, which takes megabytes: create it once. Methods block, and raise PeerUnavailable."""

    def __init__(
        self, name: str, max_attempts: int, read_timeout: int, *, ca_bundle: str | None = None, **settings: str | None
    ) -> None:
        """``settings`` are arguments of ``boto3.client``. Without any, the AWS SDK's configuration applies."""
        self.name = name
        self._accepts_conditions = True
        config = Config(
            connect_timeout=5,
            read_timeout=read_timeout,
            retries={"mode": "standard", "total_max_attempts": max_attempts},
            # AWS_ENDPOINT_URL_S3 may name Keystead's own storage service.
            ignore_configured_endpoint_urls=True if settings else None,
            # Google Cloud Storage rejects boto3's checksums. Uploads have Content-MD5, which Object Lock accepts too.
            request_checksum_calculation="when_required",
            response_checksum_validation="when_required",
        )
        disable_strict_checks_in_urllib3()
        with convert_errors():
            session = botocore.session.Session(_WITHOUT_PROFILE if settings else None)
            if not settings and not ca_bundle:
                ca_bundle = session.get_config_variable("ca_bundle") or os.environ.get("REQUESTS_CA_BUNDLE")
            # True selects boto3's own list of authorities, which is only for systems that have none.
            authorities = ca_bundle or ssl.get_default_verify_paths().cafile or True
            self.client: Any = boto3.Session(botocore_session=session).client(  # its methods are created at run time
                "s3", config=config, verify=authorities, **settings
            )

    def list_pages(self, operation: str, **parameters: str) -> Iterator[dict[str, Any]]:
        """Yield the responses of a paginated operation."""
        with convert_errors():
            yield from self.client.get_paginator(operation).paginate(Bucket=self.name, **parameters)

    def exists(self, key: str) -> bool:
        """Return whether an object exists."""
        try:
            with convert_errors():
                self.client.head_object(Bucket=self.name, Key=key)
        except NoSuchObjectError:
            return False
        return True

    def create(self, key: str, file: IO[bytes]) -> None:
        """Store a new object, in several parts if it is large; raises ObjectExistsError if the key is taken."""
        # Garage ignores If-None-Match, so look first. Some policies answer 403 for an object that does not exist.
        with suppress(AccessDeniedError):
            if self.exists(key):
                raise ObjectExistsError(f"the object {key} already exists (PreconditionFailed)")
        size = file.seek(0, os.SEEK_END)
        file.seek(0)
        if size <= MAX_SINGLE_UPLOAD_BYTES:
            self._write_if_absent(partial(self._put, key, file))
        else:
            self._upload_in_parts(key, file, max(MIN_PART_BYTES, math.ceil(size / _MAX_PARTS)))

    def probe_overwriting(self, key: str) -> bool:
        """Write a test object twice, and return whether the store let the second write replace the first."""
        try:
            for _ in range(2):
                self._write_if_absent(partial(self._put, key, io.BytesIO(b"A test by Keystead. You can delete it.\n")))
        except ObjectExistsError:
            return False
        return True

    def _write_if_absent(self, write: Callable[..., object]) -> None:
        if self._accepts_conditions:
            with suppress(UnsupportedRequestError), convert_errors():  # Backblaze B2 rejects the header
                write(IfNoneMatch="*")
                return
        with convert_errors():
            write()
        self._accepts_conditions = False

    def _put(self, key: str, file: IO[bytes], **condition: str) -> None:
        self.client.put_object(Bucket=self.name, Key=key, Body=file, ContentMD5=_compute_md5(file), **condition)

    def _upload_in_parts(self, key: str, file: IO[bytes], part_bytes: int) -> None:
        upload = {"Bucket": self.name, "Key": key}
        with convert_errors():
            upload["UploadId"] = self.client.create_multipart_upload(**upload)["UploadId"]
        try:
            parts = []
            for number, content in enumerate(iter(partial(file.read, part_bytes), b""), 1):
                checksum = _compute_md5(io.BytesIO(content))
                with convert_errors():
                    response = self.client.upload_part(**upload, PartNumber=number, Body=content, ContentMD5=checksum)
                    parts.append({"PartNumber": number, "ETag": response["ETag"]})
            complete = partial(self.client.complete_multipart_upload, **upload, MultipartUpload={"Parts": parts})
            self._write_if_absent(complete)
        except OSError, PeerUnavailable:
            with suppress(PeerUnavailable), convert_errors():  # the first error says more
                self.client.abort_multipart_upload(**upload)
            raise


def _compute_md5(file: IO[bytes]) -> str:
    """Return the Content-MD5 of a whole file, and rewind the file."""
    digest = hashlib.md5(usedforsecurity=False)
    file.seek(0)
    while piece := file.read(_HASHED_PIECE_BYTES):
        digest.update(piece)
    file.seek(0)
    return base64.b64encode(digest.digest()).decode()


@contextmanager
def convert_errors() -> Iterator[None]:
    """Convert boto3's errors, and errors from malformed S3 responses, to PeerUnavailable."""
    try:
        yield
    except ClientError as error:
        error_type = _ERRORS_BY_CODE.get(error.response.get("Error", {}).get("Code"), StoreError)
        raise error_type(str(error)) from None
    except (BotoCoreError, HTTPError, ValueError) as error:  # botocore wraps no TLS error in the middle of a body
        # For a malformed proxy setting, this error quotes the password.
        if type(error) is HTTPClientError and (route := describe_proxy("https://") or describe_proxy("http://")):
            raise PeerUnavailable(
                f"cannot send a request{route}: check its URL, and percent-encode its password"
            ) from None
        # In the middle of a body, botocore does not know the URL.
        raise PeerUnavailable(str(error).removesuffix(' on endpoint URL: "None"')) from None
    except KeyError as error:
        raise PeerUnavailable(f"the field {error} is missing from the S3 server's response") from None
