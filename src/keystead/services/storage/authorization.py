"""Authorizes every S3 request before its handler runs.

Until the authentication service has allowed a request, nothing is written, and no error depends on what is stored.
"""

from typing import Final

from aiohttp.web import BaseRequest
from msgspec.structs import replace

from keystead.core.objects.bucket_settings import SETTING_UPDATER_BY_OPERATION
from keystead.core.objects.data_keys import StoredDataKey
from keystead.core.objects.document_schemas import SCHEMA_BY_OPERATION, rebuild_document
from keystead.core.objects.documents import MAX_ELEMENTS
from keystead.core.objects.headers import UPLOAD_PART_OPERATIONS
from keystead.core.objects.requests import ObjectRequest
from keystead.errors import FormatError, ServiceError
from keystead.services.storage.bodies import RequestBody
from keystead.services.storage.checksums import CHECKSUM_HEADER_PREFIX
from keystead.services.storage.connections import get_connection
from keystead.services.storage.encryption.data_key_provider import DataKeyProvider
from keystead.services.storage.handlers.deletions import parse_deletions
from keystead.services.storage.handlers.uploads import MultipartUploadHandler
from keystead.services.storage.records.bucket_records import BucketRecordStore
from keystead.services.storage.requests import AuthorizedRequest, ReceivedRequest
from keystead.transport.memory_budget import MIB

_BUCKET_RECORD_OPERATIONS: Final = frozenset(
    ("CreateBucket", "PutBucketPolicy", "DeleteBucketPolicy", *SETTING_UPDATER_BY_OPERATION)
)
"""The authentication service builds the bucket's new record from the documents of these operations."""
_MAX_OBJECT_SETTING_BYTES: Final = 65_536
_MAX_BUCKET_SETTING_BYTES: Final = 1024 * 1024
_MAX_CORS_BYTES: Final = 65_536
"""As in Amazon S3. Unsigned requests make the service parse these rules."""
_MAX_LIST_BYTES: Final = 2 * 1024 * 1024
"""Limit for a list of parts, or of objects to delete."""
_COPIES_OF_DOCUMENT: Final = 6
_BYTES_PER_XML_TAG: Final = 100
_LISTING_BYTES: Final = 2 * MIB
"""Memory for a page of the object store's listing, and for the response."""
_MALFORMED_DOCUMENT: Final = b"<"


class RequestAuthorizer:
    """Turns received requests into authorized ones. Owned by one event loop."""

    def __init__(
        self, key_provider: DataKeyProvider, records: BucketRecordStore, uploads: MultipartUploadHandler
    ) -> None:
        self._key_provider = key_provider
        self._records = records
        self._uploads = uploads

    async def authorize(self, received: ReceivedRequest, http: BaseRequest) -> AuthorizedRequest:
        """Authorize a request and read its document; raises ServiceError or PeerUnavailable."""
        parsed = received.parsed
        # Strangers must not make the service buffer a body that the decision does not depend on.
        needs_document = parsed.operation.name in _BUCKET_RECORD_OPERATIONS or parsed.operation.name == "DeleteObjects"
        document = b""
        if needs_document:
            await self._authenticate(received)
            get_connection(http).reserve_memory(0)
            document = await _read_document(parsed, http)
        inputs = await self._collect_inputs(parsed, document)
        decision = await self._key_provider.authorize_request(received, **inputs)
        get_connection(http).reserve_memory(_LISTING_BYTES if parsed.operation.name.startswith("List") else 0)
        if not needs_document:
            document = await _read_document(parsed, http)
            if parsed.operation.name in SCHEMA_BY_OPERATION:
                document = rebuild_document(parsed.operation.name, document)
        return AuthorizedRequest(
            parsed, received.signed, received.response_headers, decision=decision, document=document
        )

    async def reauthorize(self, request: AuthorizedRequest) -> AuthorizedRequest:
        """Authorize a request again after a wait, during which its bucket may have been deleted or changed owner."""
        inputs = await self._collect_inputs(request.parsed, request.document)
        decision = await self._key_provider.authorize_request(request, **inputs)
        # DeleteObjects has locked only the objects that the first decision allowed.
        if "deleted" in inputs and decision.request.content != request.decision.request.content:
            raise ServiceError("ServiceUnavailable", "Your permissions changed while the request waited. Try again.")
        return replace(request, decision=decision)

    async def _authenticate(self, received: ReceivedRequest) -> None:
        """Have the signature verified before the body is read; raises ServiceError or PeerUnavailable.

        Without a bucket record, the authentication service stops with NoSuchBucket right after a valid signature.
        CreateBucket needs no record, so a malformed document stops it at the same point.
        """
        try:
            await self._key_provider.authorize_request(received, record=b"", body=_MALFORMED_DOCUMENT)
        except ServiceError as error:
            if error.code not in {"NoSuchBucket", "MalformedXML"}:
                raise

    async def _collect_inputs(self, parsed: ObjectRequest, document: bytes) -> dict[str, object]:
        """Return the fields of ``StorageRequest`` that the decision about this operation depends on."""
        operation = parsed.operation.name
        if operation in _BUCKET_RECORD_OPERATIONS:
            record, _ = await self._records.read_fresh(parsed.target.bucket)
            return {"record": record, "body": document}
        if operation == "DeleteObjects":
            deletions, _ = parse_deletions(parsed.target.bucket, document)
            deleted = tuple([(entry.name.key, entry.name.version) for entry in deletions])
            return {"deleted": deleted}
        if operation in UPLOAD_PART_OPERATIONS:
            return {"data_keys": await self._find_upload_data_keys(parsed)}
        return {}

    async def _find_upload_data_keys(self, parsed: ObjectRequest) -> tuple[StoredDataKey, ...]:
        """Return the data key of the request's upload, if there is one, because a policy may require its KMS key."""
        try:
            envelope = await self._uploads.find_envelope(parsed.target, parsed.parameters["uploadId"])
        except FormatError:  # the handler reports the damage, to authorized callers only
            return ()
        if envelope is None:
            return ()
        if parsed.source is None:
            return (envelope.data_key,)
        # A copy must submit two data keys, but its source may not be read yet. Policies see only the second key.
        return (envelope.data_key, envelope.data_key)


async def _read_document(parsed: ObjectRequest, http: BaseRequest) -> bytes:
    """Return the verified body of a request, or empty bytes if its operation takes no document."""
    operation = parsed.operation.name
    headers = parsed.headers
    if operation == "CompleteMultipartUpload":
        # The checksum headers describe the object, not the body of this request.
        headers = {name: value for name, value in headers.items() if not name.startswith(CHECKSUM_HEADER_PREFIX)}
        max_bytes = _MAX_LIST_BYTES
    elif operation == "DeleteObjects":
        max_bytes = _MAX_LIST_BYTES
    elif operation == "PutBucketCors":
        max_bytes = _MAX_CORS_BYTES
    elif operation == "CreateBucket" or (operation.startswith("Put") and operation != "PutObject"):
        max_bytes = _MAX_OBJECT_SETTING_BYTES if parsed.target.key else _MAX_BUCKET_SETTING_BYTES
    else:
        return b""
    connection = get_connection(http)
    document = await connection.receive_document(RequestBody(http, headers).read(max_bytes))
    tag_count = min(document.count(b"<"), 2 * MAX_ELEMENTS)
    connection.reserve_memory(_COPIES_OF_DOCUMENT * len(document) + _BYTES_PER_XML_TAG * tag_count)
    return document
