"""Has each S3 request authorized, routes it to its handler, and turns exceptions into error responses."""

from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final, TypeAlias
from xml.etree.ElementTree import tostring

from aiohttp.web import BaseRequest, Response, StreamResponse
from msgspec.structs import replace

from keystead.core.objects.acls import ACL_OPERATIONS
from keystead.core.objects.bucket_settings import SETTING_RENDERER_BY_OPERATION, SETTING_UPDATER_BY_OPERATION
from keystead.core.objects.cors import CORS_METHODS, build_cors_headers
from keystead.core.objects.headers import BYPASS_GOVERNANCE_HEADER
from keystead.core.objects.requests import check_bucket_name, parse_bucket_and_key, parse_s3_request
from keystead.core.ports import Clock, Randomness
from keystead.core.protocols.authentication import StorageRequest
from keystead.core.request_ids import RequestIdGenerator, format_request_id
from keystead.errors import PeerUnavailable, ServiceError
from keystead.services.storage.authorization import RequestAuthorizer
from keystead.services.storage.encryption.data_key_provider import (
    AuthenticationService,
    DataKeyProvider,
    KeyService,
)
from keystead.services.storage.encryption.envelopes import EnvelopeBuilder
from keystead.services.storage.handlers.acls import serve_acl
from keystead.services.storage.handlers.bucket_changes import WHOLE_BUCKET_OPERATIONS
from keystead.services.storage.handlers.buckets import BucketHandler
from keystead.services.storage.handlers.changes import ObjectMetadataHandler
from keystead.services.storage.handlers.copies import CopyHandler
from keystead.services.storage.handlers.deletions import (
    delete_objects,
    find_protected_objects,
    find_unreadable_objects,
    split_deletions,
)
from keystead.services.storage.handlers.listings import ListingHandler
from keystead.services.storage.handlers.missing_objects import hide_missing_object, report_delete_marker
from keystead.services.storage.handlers.object_locks import ObjectLockHandler
from keystead.services.storage.handlers.objects import ObjectHandler, select_headers
from keystead.services.storage.handlers.uploads import MultipartUploadHandler
from keystead.services.storage.records.amendments import AmendmentStore
from keystead.services.storage.records.bucket_records import BucketRecordStore
from keystead.services.storage.records.cors_rules import CorsHandler
from keystead.services.storage.records.part_records import gather_in_batches
from keystead.services.storage.records.ttl_cache import TtlCache
from keystead.services.storage.requests import AuthorizedRequest, ReceivedRequest
from keystead.services.storage.responses import (
    build_error_response,
    build_xml_response,
    convert_etags_for_object_store,
    to_client_error,
)
from keystead.services.storage.slow_responses import EARLY_RESPONSE, finish_early_response
from keystead.services.storage.store.object_store import ObjectStore
from keystead.services.storage.store.stored_objects import ObjectReader
from keystead.services.storage.store.transfers import TransferLimiter
from keystead.services.storage.store.write_locks import MAX_DECISION_AGE_SECONDS, READ_METHODS, WriteLockManager

RequestHandler: TypeAlias = Callable[[AuthorizedRequest, BaseRequest], Awaitable[StreamResponse]]
FailureReporter: TypeAlias = Callable[[str, str], None]
"""Logs the ID of a failed request and the name of the error. No value from the request reaches a log."""
UNKNOWN_OPERATION: Final = "unknown"
_CLIENT_CLOSED_STATUS: Final = 499
"""A placeholder status for a client that has disconnected. It is never delivered."""
_PREFLIGHT_METHOD: Final = "OPTIONS"
_REQUEST_METHOD_HEADER: Final = "Access-Control-Request-Method"


class StorageApplication:
    """The HTTP application of the storage service. Owned by one event loop."""

    def __init__(
        self,
        store: ObjectStore,
        authorization: AuthenticationService,
        keys: KeyService,
        write_locks: WriteLockManager,
        clock: Clock,
        randomness: Randomness,
        domain: str,
        report: FailureReporter,
    ) -> None:
        """``domain`` is the service's own host name; ``report`` is called for internal errors."""
        cache = TtlCache(store, clock)
        records, amendments = BucketRecordStore(store, cache), AmendmentStore(store, cache)
        key_provider = DataKeyProvider(authorization, keys, records)
        reader = ObjectReader(store, amendments)
        envelopes = EnvelopeBuilder(store, randomness)
        changes = ObjectMetadataHandler(store, key_provider, reader, amendments, clock)
        transfers = TransferLimiter(clock)
        components = (store, key_provider, reader, changes, amendments, envelopes, transfers, randomness)
        objects, copies, locks = ObjectHandler(*components), CopyHandler(*components), ObjectLockHandler(*components)
        uploads = MultipartUploadHandler(store, key_provider, reader, envelopes, transfers, randomness)
        buckets = BucketHandler(store, key_provider, records, amendments)
        listings = ListingHandler(store)
        self._store = store
        self._key_provider = key_provider
        self._authorizer = RequestAuthorizer(key_provider, records, uploads)
        self._write_locks = write_locks
        self._cors = CorsHandler(store)
        self._changes = changes
        self._clock = clock
        self._domain = domain
        self._report_failure = report
        self._request_ids = RequestIdGenerator(randomness)
        self.request_counts: Counter[tuple[str, str]] = Counter()
        """Number of requests since startup, by operation and error code."""
        self._handlers: Mapping[str, RequestHandler] = {
            **dict.fromkeys(SETTING_UPDATER_BY_OPERATION, buckets.update_configuration),
            **dict.fromkeys(SETTING_RENDERER_BY_OPERATION, buckets.get_configuration),
            **dict.fromkeys(ACL_OPERATIONS, partial(serve_acl, key_provider, reader)),
            "AbortMultipartUpload": uploads.abort,
            "CompleteMultipartUpload": uploads.complete,
            "CopyObject": copies.copy,
            "CreateBucket": buckets.create,
            "CreateMultipartUpload": uploads.create,
            "DeleteBucket": buckets.delete,
            "DeleteBucketCors": self._cors.delete,
            "DeleteBucketPolicy": buckets.update_configuration,
            "DeleteObject": objects.delete,
            "DeleteObjectTagging": changes.delete_tagging,
            "DeleteObjects": self._delete_objects,
            "GetBucketCors": self._cors.get,
            "GetBucketLocation": buckets.get_location,
            "GetBucketPolicy": buckets.get_configuration,
            "GetObject": objects.get,
            "GetObjectAttributes": objects.get_attributes,
            "GetObjectTagging": changes.get_tagging,
            "HeadBucket": buckets.head,
            "HeadObject": objects.head,
            "ListBuckets": buckets.list_buckets,
            "ListMultipartUploads": listings.list,
            "ListObjectVersions": listings.list,
            "ListObjects": listings.list,
            "ListParts": uploads.list_parts,
            "PutBucketCors": self._cors.put,
            "PutBucketPolicy": buckets.update_configuration,
            "PutObject": objects.put,
            "PutObjectLegalHold": locks.put,
            "PutObjectRetention": locks.put,
            "PutObjectTagging": changes.put_tagging,
            "RewrapObject": changes.rewrap,
            "UploadPart": uploads.put_part,
            "UploadPartCopy": uploads.copy_part,
        }
        """By operation name. Other operations are forwarded to the object store."""
        self._default_handler = buckets.forward

    async def __call__(self, http: BaseRequest) -> StreamResponse:
        """Handle one request."""
        request_id = self._request_ids.generate()
        headers = {"x-amz-request-id": format_request_id(request_id).decode()}
        if "Origin" in http.headers and http.method != _PREFLIGHT_METHOD:
            with suppress(ServiceError):  # the request itself will fail with the same error
                headers |= await self._get_cors_headers(http)
        response = await self._dispatch(http, request_id, headers)
        response = await finish_early_response(http, response)
        if not response.prepared:
            response.headers.update(headers)
        if not http.content.is_eof():
            response.force_close()  # the unread body must not be parsed as the next request
        return response

    async def _dispatch(
        self, http: BaseRequest, request_id: bytes, response_headers: Mapping[str, str]
    ) -> StreamResponse:
        """Authorize a request, run its handler and return a response, even if either fails."""
        operation = UNKNOWN_OPERATION
        try:
            if http.method == _PREFLIGHT_METHOD:
                return await self._handle_preflight(http)
            received = replace(self._parse_request(http), response_headers=response_headers)
            operation = received.parsed.operation.name
            response = await self._authorize_and_run(received, http)
            self.request_counts[operation, ""] += 1
        except ConnectionError as error:  # the client has disconnected and never sees this response
            error.__traceback__ = None  # a reference cycle through it would keep the request's buffers, uncharged
            self.request_counts[operation, "ClientClosedRequest"] += 1
            response = Response(status=_CLIENT_CLOSED_STATUS)
            response.force_close()
            return response
        except Exception as error:  # noqa: BLE001 - the client gets a response, and other requests continue
            error.__traceback__ = None  # as above
            self.request_counts[operation, to_client_error(error).code] += 1
            if not isinstance(error, ServiceError | PeerUnavailable):
                self._report_failure(format_request_id(request_id).decode(), type(error).__name__)
            if http.transport is not None and http.writer.output_size and EARLY_RESPONSE not in http:
                http.transport.abort()  # part of an object was sent: it must not look complete
            response = build_error_response(error, request_id, http.path, with_body=http.method != "HEAD")
        return response

    async def _authorize_and_run(self, received: ReceivedRequest, http: BaseRequest) -> StreamResponse:
        """Authorize a request, and run its handler while no conflicting request runs."""
        started_at = self._clock.monotonic()
        request = await self._authorizer.authorize(received, http)
        handler = self._handlers.get(request.parsed.operation.name, self._default_handler)
        if (would_change := WHOLE_BUCKET_OPERATIONS.get(request.parsed.operation.name)) is not None:
            if self._is_stale(started_at):
                request = await self._authorizer.reauthorize(request)
            if not await would_change(self._store, request.parsed.target.bucket, request.document):
                return Response()
        async with self._write_locks.hold(request) as has_waited:
            if has_waited or (self._is_stale(started_at) and http.method not in READ_METHODS):
                request = await self._authorizer.reauthorize(request)
            async with report_delete_marker(self._store, request), hide_missing_object(self._key_provider, request):
                return await handler(request, http)

    def _is_stale(self, authorized_at: float) -> bool:
        # While a client delays its document, the bucket can be deleted, and created again by another account.
        return self._clock.monotonic() - authorized_at > MAX_DECISION_AGE_SECONDS

    def _parse_request(self, http: BaseRequest) -> ReceivedRequest:
        """Parse an HTTP request; raises ServiceError."""
        headers: dict[str, str] = {}
        for raw_name, raw_value in http.raw_headers:
            name, value = raw_name.decode("latin-1").lower(), raw_value.decode("latin-1").strip(" \t")
            headers[name] = f"{headers[name]},{value}" if name in headers else value
        path, _, query = http.raw_path.encode("latin-1", "replace").partition(b"?")
        secure = http.scheme == "https"
        signed = StorageRequest(
            method=http.method,
            path=path,
            query=query,
            headers=headers,
            domain=self._domain,
            source=http.remote or "",
            secure=secure,
        )
        translated_headers = {name: convert_etags_for_object_store(name, value) for name, value in headers.items()}
        return ReceivedRequest(parse_s3_request(http.method, path, query, translated_headers, self._domain), signed)

    async def _delete_objects(self, request: AuthorizedRequest, _http: BaseRequest) -> Response:
        """Serve DeleteObjects."""
        deletions, denied, is_quiet = split_deletions(request)
        protected = await find_protected_objects(self._store, self._key_provider, request, deletions)
        protected |= await find_unreadable_objects(self._key_provider, request, deletions)
        denied += [entry.name for entry in deletions if entry.name in protected]
        deletions = [entry for entry in deletions if entry.name not in protected]
        headers = select_headers(request.parsed.headers, (BYPASS_GOVERNANCE_HEADER,))
        result = await delete_objects(self._store, deletions, headers, is_quiet=is_quiet, denied=denied)
        names = {replace(entry.name, version="") for entry in deletions}
        await gather_in_batches([partial(self._changes.delete_orphans, name) for name in names])
        return build_xml_response(tostring(result))

    async def _handle_preflight(self, http: BaseRequest) -> Response:
        """Serve a CORS preflight request, which needs no signature; raises ServiceError."""
        if not http.headers.get("Origin"):
            raise ServiceError("BadRequest", "Insufficient information. Origin request header needed.")
        if http.headers.get(_REQUEST_METHOD_HEADER, "GET") not in CORS_METHODS:
            raise ServiceError("BadRequest", f"{_REQUEST_METHOD_HEADER} must be one of {', '.join(CORS_METHODS)}.")
        allowed = await self._get_cors_headers(http)
        if not allowed:
            raise ServiceError("AccessForbidden", "CORSResponse: This CORS request is not allowed.")
        return Response(headers=allowed)

    async def _get_cors_headers(self, http: BaseRequest) -> dict[str, str]:
        """Return the CORS response headers, if the bucket's CORS rules allow the request.

        The rules are evaluated here because object stores disagree about buckets without rules. Raises ServiceError.
        """
        # As in Amazon S3, the headers of a preflight request also count in any other request.
        origin, method = http.headers.get("Origin", ""), http.headers.get(_REQUEST_METHOD_HEADER, http.method)
        requested_headers = http.headers.get("Access-Control-Request-Headers", "").lower().split(",")
        headers = [name.strip() for name in requested_headers if name.strip()]
        if not origin or not all(map(str.isascii, (origin, *headers))):
            return {}
        bucket, _ = parse_bucket_and_key(http.raw_path.partition("?")[0].encode(), http.host, self._domain)
        check_bucket_name(bucket)
        rules = await self._cors.read_rules(bucket)
        if not rules:
            return {}
        return build_cors_headers(rules, origin, method, headers)
