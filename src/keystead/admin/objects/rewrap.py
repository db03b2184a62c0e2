"""``keystead objects rewrap``: re-encrypts the data keys of stored objects, as a client of the storage service.

The storage service cannot do this by itself, because each object needs a request signed by a caller who may decrypt it.
"""

import os
import shlex
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http import HTTPStatus
from pathlib import Path
from threading import local
from typing import Final
from urllib.parse import quote, unquote, urlsplit

import msgspec

from keystead.client.connection import connect
from keystead.client.key_names import describe_key, expand_key_name
from keystead.core.backoff import Backoff
from keystead.core.objects.documents import parse_document
from keystead.core.objects.headers import KMS_KEY_HEADER
from keystead.core.protocols.sigv4.s3 import Signer
from keystead.core.text import decode_text
from keystead.errors import FormatError, NotFoundError, OperatorError, ServiceError, UnreachableError, UsageError
from keystead.host import system, terminal
from keystead.host.client_options import ConnectionOptions
from keystead.host.small_files import read_small_file
from keystead.output.coverage import Unread, add_failure, add_unfinished
from keystead.output.formatting import format_command
from keystead.output.result import Remark, Result
from keystead.primitives import presence
from keystead.transport.http.client import REQUEST_ERRORS, HttpClient

_REQUIRED_VARIABLES: Final = ("AWS_ENDPOINT_URL_S3", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
_MAX_CONCURRENT_REQUESTS: Final = 8
_HTTP_CLIENT: Final = HttpClient(timeout_seconds=60.0, max_response_bytes=16 * 1024 * 1024)
"""The largest response, a page of 1,000 versions with maximum-length URL-encoded keys, is under 4 MiB."""
_MAX_REQUEST_ATTEMPTS: Final = 6
_INITIAL_RETRY_DELAY_SECONDS: Final = 0.2
_MAX_RETRY_DELAY_SECONDS: Final = 3.2
_UNRESERVED_URL_CHARACTERS: Final = "-_.~"


class RewrapProgress(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The progress of rewrapping a bucket, as stored in the ``--progress`` file."""

    bucket: str
    prefix: str
    key_id: str
    after: str = ""
    """The next page starts after this key and ``after_version``."""
    after_version: str = ""
    done: int = 0
    failed: int = 0


class StorageClient:
    """Sends signed requests to the storage service configured in the environment. Thread-safe."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        """Raises UsageError if a variable is missing."""
        missing = [name for name in _REQUIRED_VARIABLES if not environment.get(name)]
        if missing:
            raise UsageError(
                f"missing environment variables: {', '.join(missing)}",
                f'start "keystead up --storage" and then run eval "$({format_command("env")})", '
                "or set the values that your S3 client uses",
            )
        endpoint, self._access_key_id, self._secret = (environment[name] for name in _REQUIRED_VARIABLES)
        self._url = urlsplit(endpoint)
        self._region = environment.get("AWS_REGION") or environment.get("AWS_DEFAULT_REGION") or "us-east-1"
        token = environment.get("AWS_SESSION_TOKEN")
        self._headers = {"host": self._url.netloc} | ({"x-amz-security-token": token} if token else {})
        self._clock = system.HostClock()
        self._thread_state = local()

    def request(self, method: str, path: str, query: str, headers: Mapping[str, str]) -> tuple[int, bytes]:
        """Return the response's status and body, retrying after server and connection errors.

        Raises UnreachableError.
        """
        backoff = Backoff(_INITIAL_RETRY_DELAY_SECONDS, _MAX_RETRY_DELAY_SECONDS)
        for attempt in range(1, _MAX_REQUEST_ATTEMPTS + 1):
            try:
                status, body = self._send_once(method, path, query, headers)
            except REQUEST_ERRORS as error:
                self._thread_state.__dict__.clear()
                if attempt == _MAX_REQUEST_ATTEMPTS:
                    raise UnreachableError(
                        f"the storage service at {self._url.netloc} does not respond: {error}",
                        "check AWS_ENDPOINT_URL_S3, and run the command again to continue",
                    ) from None
            else:
                if status < HTTPStatus.INTERNAL_SERVER_ERROR or attempt == _MAX_REQUEST_ATTEMPTS:
                    return status, body
            time.sleep(backoff.next_delay())
        raise AssertionError

    def _send_once(self, method: str, path: str, query: str, headers: Mapping[str, str]) -> tuple[int, bytes]:
        if not hasattr(self._thread_state, "signer"):
            self._thread_state.connection = _HTTP_CLIENT.create_connection(self._url.scheme, self._url.netloc)
            self._thread_state.signer = Signer(self._access_key_id, self._secret, self._region)
        unsigned_headers = {**self._headers, **headers}
        signed = self._thread_state.signer.sign_headers(
            method, path.encode(), query.encode(), unsigned_headers, self._clock.now()
        )
        response = _HTTP_CLIENT.send(self._thread_state.connection, method, f"{path}?{query}", None, signed)
        return response.status, response.read()


def rewrap_objects(bucket: str, prefix: str, key_id: str, progress: Path | None, rate: float | None) -> Result:
    """Re-encrypt the data key of every object version in a bucket; raises OperatorError.

    After an interruption, the same command resumes from the position in the ``progress`` file.
    """
    client = StorageClient(os.environ)
    position = _load_progress(progress, RewrapProgress(bucket, prefix, key_id))
    if key_id:
        terminal.print_message(f"From now on, a backup can decrypt these objects only if it contains the key {key_id}.")
    with ThreadPoolExecutor(_MAX_CONCURRENT_REQUESTS) as threads:
        for names, next_position in _list_version_pages(client, position):
            started = time.monotonic()
            outcomes = list(threads.map(lambda name: _rewrap_version(client, bucket, key_id, *name), names))
            position = msgspec.structs.replace(
                next_position,
                done=position.done + outcomes.count(""),
                failed=position.failed + len(outcomes) - outcomes.count(""),
            )
            for (name, version), problem in zip(names, outcomes, strict=True):
                if problem:
                    terminal.print_message(f"{name!r} {version}: {problem}")
            if progress is not None:
                system.HostDisk(progress.parent).write(progress.name, msgspec.json.encode(position))
            terminal.try_print_message(f"{position.done} done, {position.failed} failed")
            if rate is not None:
                time.sleep(max(0.0, started + len(names) / rate - time.monotonic()))
    if progress is not None:
        progress.unlink(missing_ok=True)
    _require_objects(position)
    return _conclude(client, position)


def _conclude(client: StorageClient, position: RewrapProgress) -> Result:
    result = _summarize(position)
    failures = Unread(f"{position.failed} versions were not rewrapped", "keep their old keys, and correct the errors")
    if position.failed and not position.done:
        return add_failure(result, OperatorError(failures.what, failures.next_step))
    unfinished = [failures] if position.failed else []
    if position.key_id and not position.prefix:
        unfinished += _check_default_key(client, position.bucket, position.key_id)
    return add_unfinished(result, unfinished)


def _check_default_key(client: StorageClient, bucket: str, key_id: str) -> list[Unread]:
    """Return the step that is left if the bucket still gives another key to new objects."""
    status, body = client.request("GET", f"/{bucket}", "encryption=", {})
    if status >= HTTPStatus.MULTIPLE_CHOICES:
        problem = f"the default key of {bucket} cannot be read: {_parse_error(body)[1]}"
        return [Unread(problem, "allow s3:GetEncryptionConfiguration, and run this command again")]
    default, new = parse_document(body).findtext(".//{*}KMSMasterKeyID", ""), expand_key_name(key_id)
    if not default or _is_same_key(default, new):
        return []
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": new}}
    command = ["aws", "s3api", "put-bucket-encryption", "--bucket", bucket, "--server-side-encryption-configuration"]
    command.append(msgspec.json.encode({"Rules": [rule]}).decode())
    advice = f"change the default, and then repeat this command: {shlex.join(command)}"
    return [Unread(f"new objects of {bucket} still get its default key {default}", advice)]


def _is_same_key(first: str, second: str) -> bool:
    """Return whether two IDs, aliases or ARNs are known to name one key."""
    if first == second:
        return True
    with suppress(OperatorError), connect(ConnectionOptions()) as client:
        return bool(describe_key(client, first)["Arn"] == describe_key(client, second)["Arn"])
    return False


def _require_objects(position: RewrapProgress) -> None:
    # After a mistyped prefix, a report of success could lead an operator to delete a key that is still needed.
    if position.prefix and not position.done and not position.failed:
        raise NotFoundError(
            f"nothing was rewrapped, because {position.bucket} has no objects with the prefix {position.prefix!r}",
            "check the bucket and the prefix",
        )


def _summarize(position: RewrapProgress) -> Result:
    place = f"{position.bucket} with the prefix {position.prefix!r}" if position.prefix else position.bucket
    failures = f", and {position.failed} still need their old keys" if position.failed else ""
    remarks = ["not covered: unfinished multipart uploads, and objects written since this command began"]
    if not position.done and not position.failed:
        remarks.insert(0, f"{position.bucket} has no objects, so there is nothing to rewrap")
    if position.key_id:
        remarks.append("before you delete an old key, also replace it in the clients that name it")
    return Result(
        report={"bucket": position.bucket, "prefix": position.prefix, "done": position.done, "failed": position.failed},
        changed=position.done > 0,
        lines=[f"{position.done} objects and versions of {place} are encrypted under current keys{failures}"],
        remarks=list(map(Remark, remarks)),
    )


def _load_progress(progress: Path | None, initial: RewrapProgress) -> RewrapProgress:
    """Return the position to start from; raises UsageError if the file is invalid or belongs to another job."""
    if progress is None or not presence.exists(progress):
        return initial
    try:
        saved = msgspec.json.decode(decode_text(read_small_file(progress)), type=RewrapProgress)
    except msgspec.DecodeError, FormatError:
        raise UsageError(f"{progress} is not a progress file", "choose another file with --progress") from None
    if (saved.bucket, saved.prefix, saved.key_id) != (initial.bucket, initial.prefix, initial.key_id):
        raise UsageError(f"{progress} belongs to another bucket, prefix or key", "choose another file with --progress")
    return saved


def _list_version_pages(
    client: StorageClient, position: RewrapProgress
) -> Iterator[tuple[list[tuple[str, str]], RewrapProgress]]:
    """List a bucket's object versions page by page; raises OperatorError.

    Yields each page's (object key, version ID) pairs, and the marker from which to resume after that page.
    """
    while True:
        parameters = {
            "encoding-type": "url",
            "key-marker": position.after,
            "prefix": position.prefix,
            "version-id-marker": position.after_version,
            "versions": "",
        }
        query = "&".join(f"{name}={quote(value, _UNRESERVED_URL_CHARACTERS)}" for name, value in parameters.items())
        status, body = client.request("GET", f"/{position.bucket}", query, {})
        if status >= HTTPStatus.MULTIPLE_CHOICES:
            _, problem = _parse_error(body)
            if status == HTTPStatus.NOT_FOUND:
                raise NotFoundError(f"{position.bucket}: {problem}", "list your buckets with aws s3 ls")
            raise OperatorError(f"cannot list {position.bucket}: {problem}", "check your credentials and permissions")
        page = parse_document(body)
        versions = [
            (unquote(element.findtext("{*}Key", "")), element.findtext("{*}VersionId", ""))
            for element in page.iterfind("{*}Version")
        ]
        position = msgspec.structs.replace(
            position,
            after=unquote(page.findtext("{*}NextKeyMarker", "")),
            after_version=page.findtext("{*}NextVersionIdMarker", ""),
        )
        yield versions, position
        if page.findtext("{*}IsTruncated") != "true":
            return


def _rewrap_version(client: StorageClient, bucket: str, key_id: str, key: str, version: str) -> str:
    """Re-encrypt the data key of one object version; return an error message, or an empty string on success."""
    query = "rewrap=" + (f"&versionId={quote(version, _UNRESERVED_URL_CHARACTERS)}" if version else "")
    path = f"/{bucket}/{quote(key, f'/{_UNRESERVED_URL_CHARACTERS}')}"
    # A deleted version needs no rewrap. Try twice, so that one spurious 404 cannot leave a version under the old key.
    for _ in range(2):
        status, body = client.request("POST", path, query, {KMS_KEY_HEADER: expand_key_name(key_id)} if key_id else {})
        if status < HTTPStatus.MULTIPLE_CHOICES:
            break
        code, problem = _parse_error(body)
        if code not in {"NoSuchKey", "NoSuchVersion"}:
            return problem
    return ""


def _parse_error(body: bytes) -> tuple[str | None, str]:
    """Return the code of an S3 error, and a message that includes it."""
    try:
        error = parse_document(body)
    except ServiceError:
        return None, "the server did not return a valid S3 response"
    code = error.findtext("Code")
    return code, f"{code}: {error.findtext('Message')}"
