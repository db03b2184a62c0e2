"""``keystead objects decrypt``: decrypts an object from the object store, or a copy, without the storage service.

Besides the ciphertext, the caller needs permission to decrypt with the object's KMS key.
"""

import asyncio
import hashlib
import os
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import msgspec

from keystead.client.login.http_requests import send_request
from keystead.core.objects.data_keys import StoredDataKey
from keystead.core.objects.key_requests import build_decrypt_request
from keystead.core.objects.requests import ObjectName
from keystead.core.protocols.aws_json.model import KMS_TARGET_PREFIX
from keystead.core.protocols.aws_json.rendering import CONTENT_TYPE
from keystead.core.protocols.sigv4 import canonical
from keystead.core.protocols.sigv4.s3 import Signer
from keystead.errors import ForbiddenError, NotFoundError, OperatorError, ServiceError, UsageError
from keystead.host.output_file import create_output_file
from keystead.host.system import HostClock
from keystead.output.formatting import format_command
from keystead.output.result import Remark, Result
from keystead.primitives import presence
from keystead.primitives.secret import Secret
from keystead.services.storage.records.amendments import AmendmentStore
from keystead.services.storage.records.ttl_cache import TtlCache
from keystead.services.storage.store.object_store import ObjectStore
from keystead.services.storage.store.stored_objects import ObjectReader, StoredObject

_REQUIRED_VARIABLES: Final = ("AWS_ENDPOINT_URL_KMS", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
_AMZ_DATE_FORMAT: Final = "%Y%m%dT%H%M%SZ"


class _AmendmentStoreWithoutCache(AmendmentStore):
    """Always looks for the record of an object's later changes, such as a re-encrypted data key (its *amendment*).

    For a single object, that is cheaper than first listing the bucket's amendments, and needs no permission to list.
    """

    async def bucket_may_have_updates(self, _bucket: str, /) -> bool:
        """Return True, so that every bucket is searched for records of later changes to an object's metadata."""
        return True


def parse_object_url(url: str, version: str) -> ObjectName:
    """Return the object that ``s3://BUCKET/KEY`` names; raises UsageError."""
    scheme, _, rest = url.partition("://")
    bucket, _, key = rest.partition("/")
    if scheme != "s3" or not bucket or not key:
        raise UsageError(f"{url} is not the URL of an object", "use the format s3://BUCKET/KEY")
    return ObjectName(bucket, key, version)


def decrypt_object(name: ObjectName, target: Path, url: str, signer: Signer, *, force: bool) -> Result:
    """Write an object's plaintext to a file, once all of it is verified; raises OperatorError."""
    if presence.is_symlink(target) or (
        presence.exists(target) and not presence.is_file(target)
    ):  # it would be replaced, not written to
        raise UsageError(
            f"{target} is not a regular file",
            "choose a regular file: the output cannot be streamed, because all of it must be verified first",
        )
    advice = "choose another file, or add --force"
    try:
        if changed := force or not presence.exists(target):
            with create_output_file(target, overwrite=force, advice=advice) as output:
                size = asyncio.run(_decrypt(name, output.write, url, signer))
        else:
            digest = hashlib.sha256()
            size = asyncio.run(_decrypt(name, digest.update, url, signer))
            with target.open("rb") as existing:
                if hashlib.file_digest(existing, "sha256").digest() != digest.digest():
                    raise ForbiddenError(f"{target} already exists, and has other content", advice)
    except ServiceError as error:
        kind = NotFoundError if error.code in {"NoSuchKey", "NoSuchBucket", "NoSuchVersion"} else OperatorError
        raise kind(
            f"{name.arn}: {error.message or error.code}", "check the object's name and the object store"
        ) from None
    message = f"written: {target}" if changed else f"{target} already has the object's content"
    return Result(report={"file": str(target), "bytes": size}, changed=changed, headlines=[Remark(message)])


async def _decrypt(name: ObjectName, write: Callable[[bytes], object], url: str, signer: Signer) -> int:
    store, clock = ObjectStore(url, signer, HostClock()), HostClock()
    await store.start()
    try:
        reader = ObjectReader(store, _AmendmentStoreWithoutCache(store, TtlCache(store, clock)))
        stored_object = await reader.find(name, {})
        stored_object.response.close()
        with _decrypt_data_key_with_fallback(stored_object) as key:
            async for piece in reader.read_plaintext(stored_object, key, 0, stored_object.size):
                write(piece)
        return stored_object.size
    finally:
        await store.close()


def _decrypt_data_key_with_fallback(stored_object: StoredObject) -> Secret:
    """Decrypt an object's data key, trying its encrypted copies from the newest to the oldest.

    The newest copy may need KMS key material that a restored backup lacks.
    """
    for data_key in stored_object.data_keys[:-1]:
        try:
            return _decrypt_data_key(stored_object.name, data_key)
        except ForbiddenError:
            continue
    return _decrypt_data_key(stored_object.name, stored_object.data_keys[-1])


def _decrypt_data_key(name: ObjectName, data_key: StoredDataKey) -> Secret:
    request = build_decrypt_request(name, data_key)
    response = _call_kms(os.environ, request.action, request.body, data_key.region)
    try:
        return Secret.from_buffer(bytearray(msgspec.json.decode(response, type=_DecryptResponse).plaintext))
    except msgspec.DecodeError:
        raise _make_invalid_response_error() from None


class _DecryptResponse(msgspec.Struct, rename="pascal"):
    plaintext: bytes


def _call_kms(environment: Mapping[str, str], action: str, body: bytes, region: str) -> bytes:
    """Send a signed KMS request to Keystead, and return the response body; raises OperatorError."""
    missing = [name for name in _REQUIRED_VARIABLES if not environment.get(name)]
    if missing:
        next_step = f'run eval "$({format_command("env")})", or set the values that your AWS clients use'
        raise UsageError(f"missing environment variables: {', '.join(missing)}", next_step)
    url, access_key_id, secret = (environment[name] for name in _REQUIRED_VARIABLES)
    if not url.startswith(("http://", "https://")):
        raise UsageError(f"{url} is not an HTTP URL", "set AWS_ENDPOINT_URL_KMS to a URL that begins with https://")
    token = environment.get("AWS_SESSION_TOKEN")
    headers = {
        "content-type": CONTENT_TYPE,
        "host": urlsplit(url).netloc,
        "x-amz-date": datetime.fromtimestamp(HostClock().now() // 1000, UTC).strftime(_AMZ_DATE_FORMAT),
        "x-amz-target": f"{KMS_TARGET_PREFIX}{action}",
    } | ({"x-amz-security-token": token} if token else {})
    credentials = {"access_key_id": access_key_id, "secret_access_key": secret}
    signed = canonical.sign_post_request("/", headers, body, region=region, service="kms", **credentials)
    response = send_request(url, body, signed, "check AWS_ENDPOINT_URL_KMS")
    if response.status >= HTTPStatus.MULTIPLE_CHOICES:
        raise _convert_kms_error(response.body)
    return response.body


def _convert_kms_error(body: bytes) -> OperatorError:
    try:
        fields: dict[str, Any] = msgspec.json.decode(body, type=dict)
    except msgspec.DecodeError:
        return _make_invalid_response_error()
    code = str(fields.get("__type", "")).rpartition("#")[2]
    message = f"{code}: {fields.get('message') or fields.get('Message') or 'the data key cannot be decrypted'}"
    return ForbiddenError(message, "request the kms:Decrypt permission on the object's key")


def _make_invalid_response_error() -> OperatorError:
    return OperatorError("the server did not return a valid AWS KMS response", "check AWS_ENDPOINT_URL_KMS")
