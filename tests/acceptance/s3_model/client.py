"""Sends the model's requests to a real storage service, and puts the responses into the model's form."""

import threading
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError

from tests.acceptance.s3_model.reference import NULL_VERSION_ID, TOMORROW, Members, parse_tag_set

NO_RESPONSE = "NoResponse"
_LISTED_MEMBERS = {
    "Contents": ("Key", "ETag", "Size"),
    "Versions": ("Key", "VersionId", "IsLatest", "ETag", "Size"),
    "DeleteMarkers": ("Key", "VersionId", "IsLatest"),
    "Uploads": ("Key", "UploadId"),
    "Parts": ("PartNumber", "ETag", "Size"),
}


@dataclass(frozen=True)
class Request:
    """A call of boto3 without its bucket.

    Some arguments are ours: ``ExtraHeaders`` are sent as they are, ``PauseSeconds`` interrupts the body in its middle,
    and ``IsUnsigned`` removes the signature.
    """

    operation: str
    arguments: Members = field(default_factory=dict)

    def __str__(self) -> str:
        return f"{self.operation}({format_members(self.arguments)})"


@dataclass(frozen=True)
class Response:
    members: Members = field(default_factory=dict)
    error: str | None = None
    message: str = ""

    def __str__(self) -> str:
        return f"{self.error}: {self.message}" if self.error else format_members(self.members)


def format_members(members: Members) -> str:
    return ", ".join(f"{name}={format_value(value)}" for name, value in members.items())


def format_value(value: Any) -> str:
    return f"<{len(value)} bytes {value[:4].hex()}>" if isinstance(value, bytes) else repr(value)


class BucketClient:
    """Several threads may send at the same time. ``s3`` is a boto3 client that does not retry."""

    def __init__(self, s3: Any) -> None:
        self.s3 = s3
        self.bucket = ""
        self._current = threading.local()
        s3.meta.events.register("before-sign.s3.*", self._edit_before_signing)
        s3.meta.events.register("before-send.s3.*", self._edit_before_sending)

    def _edit_before_signing(self, request: Any, **_: Any) -> None:
        for name, value in getattr(self._current, "headers", {}).items():
            request.headers[name] = value
        if getattr(self._current, "is_rewrap", False):
            request.method, request.url = "POST", request.url + ("&" if "?" in request.url else "?") + "rewrap"

    def _edit_before_sending(self, request: Any, **_: Any) -> None:
        if getattr(self._current, "is_unsigned", False):
            del request.headers["Authorization"]
        if pause_seconds := getattr(self._current, "pause_seconds", 0):
            request.body = _pause_halfway(request.body.read(), pause_seconds)

    def send(self, request: Request) -> Response:
        arguments = {"Bucket": self.bucket, **request.arguments}
        self._current.is_unsigned = arguments.pop("IsUnsigned", False)
        self._current.pause_seconds = arguments.pop("PauseSeconds", 0)
        self._current.headers = arguments.pop("ExtraHeaders", {})
        self._current.is_rewrap = request.operation == "rewrap_object"
        if "CopySource" in arguments:
            arguments["CopySource"] = {**arguments["CopySource"], "Bucket": arguments["Bucket"]}
        try:
            return Response(_normalize(self._call(request.operation, arguments)))
        except ClientError as error:
            headers = error.response["ResponseMetadata"]["HTTPHeaders"]
            members = {"DeleteMarker": headers.get("x-amz-delete-marker") == "true"}
            return Response(members, error.response["Error"]["Code"], error.response["Error"].get("Message", ""))
        except BotoCoreError as error:
            return Response({}, NO_RESPONSE, type(error).__name__)
        finally:
            vars(self._current).clear()

    def _call(self, operation: str, arguments: Members) -> Members:
        if operation == "rewrap_object":  # boto3 lacks it, but its request and response look like those of HeadObject
            if "SSEKMSKeyId" in arguments:
                self._current.headers = {"x-amz-server-side-encryption-aws-kms-key-id": arguments.pop("SSEKMSKeyId")}
            return self.s3.head_object(**arguments)
        if operation.startswith("list_"):
            pages = list(self.s3.get_paginator(operation).paginate(**arguments))
            return {name: [entry for page in pages for entry in page.get(name, [])] for name in _LISTED_MEMBERS}
        response = getattr(self.s3, operation)(**arguments)
        if "Body" in response:
            with closing(response["Body"]) as body:
                response["Body"] = body.read()
        return response


def _pause_halfway(body: bytes, seconds: float) -> Iterator[bytes]:
    yield body[: len(body) // 2]
    threading.Event().wait(seconds)
    yield body[len(body) // 2 :]


def _normalize(response: Members) -> Members:
    """Drop members whose value means the same as their absence, and turn the entries of listings into tuples."""
    members = response | response.pop("CopyObjectResult", {}) | response.pop("CopyPartResult", {})
    for name in ("ResponseMetadata", "CopyObjectResult", "CopyPartResult", "ServerSideEncryption", "AcceptRanges"):
        members.pop(name, None)
    for name, empty in (("VersionId", NULL_VERSION_ID), ("DeleteMarker", False), ("ObjectLockLegalHoldStatus", "OFF")):
        if members.get(name) == empty:
            del members[name]
    for name in _LISTED_MEMBERS.keys() & members.keys():
        members[name] = [tuple(entry[member] for member in _LISTED_MEMBERS[name]) for entry in members[name]]
    if "ObjectLockRetainUntilDate" in members:
        members["ObjectLockRetainUntilDate"] = max(members["ObjectLockRetainUntilDate"], TOMORROW)
    if "TagSet" in members:
        members["TagSet"] = parse_tag_set(members["TagSet"])
    return members


def convert_to_head_error_code(code: str) -> str:
    """Return what boto3 reports in place of an error's code for HeadObject, whose response has no body."""
    return str(int(HTTPStatus.METHOD_NOT_ALLOWED if code == "MethodNotAllowed" else HTTPStatus.NOT_FOUND))
