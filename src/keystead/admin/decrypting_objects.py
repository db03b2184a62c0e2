"""``keystead objects decrypt``: decrypts an object from the object store, or a copy, without the storage service.

Besides the ciphertext, the caller needs permission to decrypt with the object's KMS key.
"""

import asyncio
import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import UTC, datetime
from http import HTTPStatus
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import IO, Any, Final
from urllib.parse import urlsplit

import msgspec

from keystead.admin.console import command
from keystead.admin.login.web import send_request
from keystead.core.objects.data_keys import StoredDataKey
from keystead.core.objects.key_requests import data_key_request
from keystead.core.objects.requests import ObjectName
from keystead.core.protocols.aws_json.model import KMS
from keystead.core.protocols.aws_json.rendering import CONTENT_TYPE
from keystead.core.protocols.sigv4 import canonical
from keystead.core.protocols.sigv4.any_request import Signer
from keystead.errors import ForbiddenError, NotFoundError, OperatorError, ServiceError, UsageError
from keystead.host.system import HostClock
from keystead.host.terminal import Exit, print_message, show_json
from keystead.primitives.secret import Secret
from keystead.services.storage.amendments import Amendments
from keystead.services.storage.object_store import ObjectStore
from keystead.services.storage.recent import RecentObjects
from keystead.services.storage.stored_objects import Found, ObjectReader

_VARIABLES: Final = ("AWS_ENDPOINT_URL_KMS", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
_TIMESTAMP: Final = "%Y%m%dT%H%M%SZ"


class _UncachedAmendments(Amendments):
    """Always checks for an amendment. For a single object that is cheaper, and needs no permission to list."""

    async def may_exist(self, _bucket: str, /) -> bool:
        """Return True."""
        return True


def object_name(url: str, version: str) -> ObjectName:
    """Return the object that ``s3://BUCKET/KEY`` names; raises UsageError."""
    scheme, _, rest = url.partition("://")
    bucket, _, key = rest.partition("/")
    if scheme != "s3" or not bucket or not key:
        raise UsageError(f"{url} is not the URL of an object", "use the format s3://BUCKET/KEY")
    return ObjectName(bucket, key, version)


def decrypt_object(name: ObjectName, target: Path, url: str, signer: Signer, *, as_json: bool) -> int:
    """Write an object's plaintext to a file, once all of it is verified; raises OperatorError."""
    if target.is_symlink() or (target.exists() and not target.is_file()):  # it would be replaced, not written to
        raise UsageError(
            f"{target} is not a regular file",
            "choose a regular file: the content is released only after all of it is verified",
        )
    try:
        size = asyncio.run(_decrypted(name, target, url, signer))
    except ServiceError as error:
        kind = NotFoundError if error.code in {"NoSuchKey", "NoSuchBucket", "NoSuchVersion"} else OperatorError
        raise kind(
            f"{name.arn}: {error.message or error.code}", "check the object's name and the object store"
        ) from None
    if as_json:
        show_json({"file": str(target), "bytes": size})
    print_message(f"written: {target}")
    return Exit.DONE


async def _decrypted(name: ObjectName, target: Path, url: str, signer: Signer) -> int:
    store, clock = ObjectStore(url, signer, HostClock()), HostClock()
    await store.start()
    try:
        reader = ObjectReader(store, _UncachedAmendments(store, RecentObjects(store, clock), _no_level))
        found = await reader.find(name, {})
        found.response.close()
        with _data_key(found) as key, _whole(target) as output:
            async for piece in reader.content(found, key, 0, found.size):
                output.write(piece)
        return found.size
    finally:
        await store.close()


async def _no_level() -> int:
    """Return a format level at which no object may be amended."""
    return 0


@contextmanager
def _whole(target: Path) -> Iterator[IO[bytes]]:
    """Yield a private temporary file, and rename it to ``target`` only if the block succeeds."""
    try:
        with NamedTemporaryFile(dir=target.parent, prefix=f"{target.name}.", delete=False) as output:
            begun = Path(output.name)
            try:
                yield output.file
                output.close()
                begun.replace(target)
            finally:
                begun.unlink(missing_ok=True)
    except OSError as error:
        raise OperatorError(f"cannot write {target}: {error.strerror}", "choose another file") from None


def _data_key(found: Found) -> Secret:
    """Decrypt an object's data key, trying older wrapped copies if a backup lacks the newest one's key material."""
    for data_key in found.data_keys[:-1]:
        try:
            return _opened(found.name, data_key)
        except ForbiddenError:
            continue
    return _opened(found.name, found.data_keys[-1])


def _opened(name: ObjectName, data_key: StoredDataKey) -> Secret:
    request = data_key_request(name, data_key)
    answer = _asked(os.environ, request.action, request.body, data_key.region)
    try:
        return Secret.from_buffer(bytearray(msgspec.json.decode(answer, type=_Decrypted).plaintext))
    except msgspec.DecodeError:
        raise _of_another_service() from None


class _Decrypted(msgspec.Struct, rename="pascal"):
    plaintext: bytes


def _asked(environment: Mapping[str, str], action: str, body: bytes, region: str) -> bytes:
    """Send a signed KMS request to Keystead, and return the response body; raises OperatorError."""
    missing = [name for name in _VARIABLES if not environment.get(name)]
    if missing:
        next_step = f'run eval "$({command("env")})", or set the values that your AWS clients use'
        raise UsageError(f"missing environment variables: {', '.join(missing)}", next_step)
    url, access_key_id, secret = (environment[name] for name in _VARIABLES)
    if not url.startswith(("http://", "https://")):
        raise UsageError(f"{url} is not an HTTP URL", "set AWS_ENDPOINT_URL_KMS to a URL that begins with https://")
    token = environment.get("AWS_SESSION_TOKEN")
    headers = {
        "content-type": CONTENT_TYPE,
        "host": urlsplit(url).netloc,
        "x-amz-date": datetime.fromtimestamp(HostClock().now() // 1000, UTC).strftime(_TIMESTAMP),
        "x-amz-target": f"{KMS}{action}",
    } | ({"x-amz-security-token": token} if token else {})
    credentials = {"access_key_id": access_key_id, "secret_access_key": secret}
    signed = canonical.signed("/", headers, body, region=region, service="kms", **credentials)
    response = send_request(url, body, signed, "check AWS_ENDPOINT_URL_KMS")
    if response.status >= HTTPStatus.MULTIPLE_CHOICES:
        raise _refused(response.body)
    return response.body


def _refused(body: bytes) -> OperatorError:
    try:
        told: dict[str, Any] = msgspec.json.decode(body, type=dict)
    except msgspec.DecodeError:
        return _of_another_service()
    code = str(told.get("__type", "")).rpartition("#")[2]
    message = f"{code}: {told.get('message') or told.get('Message') or 'the data key cannot be decrypted'}"
    return ForbiddenError(message, "request the kms:Decrypt permission on the object's key")


def _of_another_service() -> OperatorError:
    return OperatorError("the server did not return a valid AWS KMS response", "check AWS_ENDPOINT_URL_KMS")
