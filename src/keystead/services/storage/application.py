"""Routes each S3 request to its handler, and turns exceptions into error responses."""

from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from typing import Final, TypeAlias
from xml.etree.ElementTree import tostring

from aiohttp.web import BaseRequest, Response, StreamResponse
from msgspec.structs import replace

from keystead.core.objects.cross_origin import shared
from keystead.core.objects.headers import BYPASS
from keystead.core.objects.requests import address, check_bucket_name, parse
from keystead.core.ports import Clock, Randomness
from keystead.core.protocols.authentication import StorageRequest
from keystead.core.request_ids import RequestIds, format_request_id
from keystead.errors import PeerUnavailable, ServiceError
from keystead.services.storage.amendments import Amendments, ReadLevel
from keystead.services.storage.answers import error_answer, shown_error, stored_etags, xml_answer
from keystead.services.storage.bodies import Body
from keystead.services.storage.buckets import Buckets
from keystead.services.storage.changes import Changes
from keystead.services.storage.copies import Copies
from keystead.services.storage.customers import AuthenticationService, Customers, KeyService, ReceivedRequest
from keystead.services.storage.deletions import delete_several, parse_deletions
from keystead.services.storage.listings import Listings
from keystead.services.storage.missing_objects import hide_missing_object
from keystead.services.storage.object_locks import ObjectLocks
from keystead.services.storage.object_store import ObjectStore, require_success
from keystead.services.storage.objects import Objects, selected
from keystead.services.storage.part_records import gathered
from keystead.services.storage.recent import RecentObjects
from keystead.services.storage.records import BucketRecords
from keystead.services.storage.stored_objects import StoredObjects
from keystead.services.storage.transfers import Transfers
from keystead.services.storage.uploads import Uploads

Serve: TypeAlias = Callable[[ReceivedRequest, BaseRequest], Awaitable[StreamResponse]]
Reporter: TypeAlias = Callable[[str, str], None]
"""Logs the ID of a failed request and the name of the error. No value from the request reaches a log."""
UNKNOWN: Final = "unknown"
_LEFT: Final = 499
"""A placeholder status for a client that has disconnected. It is never delivered."""
_PREFLIGHT: Final = "OPTIONS"
_MOST_LISTED: Final = 2 * 1024 * 1024
"""Maximum size of the body of DeleteObjects."""


class Application:
    """The HTTP application of the storage service. Owned by one event loop."""

    def __init__(
        self,
        store: ObjectStore,
        authorization: AuthenticationService,
        keys: KeyService,
        clock: Clock,
        randomness: Randomness,
        domain: str,
        level: ReadLevel,
        report: Reporter,
    ) -> None:
        """``domain`` is the service's own host name; ``report`` is called for internal errors."""
        recent = RecentObjects(store, clock)
        records, amendments = BucketRecords(store, recent), Amendments(store, recent, level)
        customers = Customers(authorization, keys, records)
        stored = StoredObjects(store, customers, amendments, randomness)
        changes = Changes(store, customers, stored, amendments, clock)
        transfers = Transfers(clock)
        components = (store, customers, stored, changes, amendments, transfers, randomness)
        objects, copies, locks = Objects(*components), Copies(*components), ObjectLocks(*components)
        uploads = Uploads(store, customers, stored, transfers, randomness)
        buckets = Buckets(store, customers, records, amendments)
        listings = Listings(store, customers)
        self._store = store
        self._customers = customers
        self._changes = changes
        self._domain = domain
        self._report = report
        self._request_ids = RequestIds(randomness)
        self.served: Counter[tuple[str, str]] = Counter()
        """Number of requests since startup, by operation and error code."""
        self._serve: Mapping[str, Serve] = {
            "AbortMultipartUpload": uploads.abort,
            "CompleteMultipartUpload": uploads.complete,
            "CopyObject": copies.copy,
            "CreateBucket": buckets.create,
            "CreateMultipartUpload": uploads.create,
            "DeleteBucket": buckets.delete,
            "DeleteBucketEncryption": buckets.change,
            "DeleteBucketPolicy": buckets.change,
            "DeleteObject": objects.delete,
            "DeleteObjectTagging": changes.delete_tagging,
            "DeleteObjects": self._delete_objects,
            "GetBucketEncryption": buckets.show,
            "GetBucketLocation": buckets.location,
            "GetBucketPolicy": buckets.show,
            "GetObject": objects.get,
            "GetObjectAttributes": objects.attributes,
            "GetObjectTagging": changes.get_tagging,
            "HeadBucket": buckets.head,
            "HeadObject": objects.head,
            "ListBuckets": buckets.list,
            "ListMultipartUploads": listings.list,
            "ListObjectVersions": listings.list,
            "ListObjects": listings.list,
            "ListParts": uploads.list_parts,
            "PutBucketEncryption": buckets.change,
            "PutBucketPolicy": buckets.change,
            "PutObject": objects.put,
            "PutObjectLegalHold": locks.put,
            "PutObjectRetention": locks.put,
            "PutObjectTagging": changes.put_tagging,
            "RewrapObject": changes.rewrap,
            "UploadPart": uploads.put_part,
            "UploadPartCopy": uploads.copy_part,
        }
        """By operation name. Other operations are forwarded to the object store."""
        self._relay = buckets.relay

    async def __call__(self, http: BaseRequest) -> StreamResponse:
        """Handle one request."""
        sharing: dict[str, str] = {}
        if "Origin" in http.headers and http.method != _PREFLIGHT:
            with suppress(ServiceError):  # the request itself will fail with the same error
                sharing = await self._shared(http, http.method)
        answer = await self._answer(http, sharing)
        if not answer.prepared:
            answer.headers.update(sharing)
        if not http.content.is_eof():
            answer.force_close()  # the unread body must not be parsed as the next request
        return answer

    async def _answer(self, http: BaseRequest, sharing: Mapping[str, str]) -> StreamResponse:
        """Run the handler of a request and return a response, even if the handler fails."""
        request_id, operation = self._request_ids.make(), UNKNOWN
        try:
            if http.method == _PREFLIGHT:
                return await self._preflight(http)
            received = replace(self._receive(http), sharing=sharing)
            operation = received.parsed.operation.name
            async with hide_missing_object(self._customers, received):
                answer = await self._serve.get(operation, self._relay)(received, http)
            if not answer.prepared:
                answer.headers["x-amz-request-id"] = format_request_id(request_id).decode()
            self.served[operation, ""] += 1
        except ConnectionError:  # the client has disconnected and never sees this response
            self.served[operation, "ClientClosedRequest"] += 1
            answer = Response(status=_LEFT)
            answer.force_close()
            return answer
        except Exception as error:  # noqa: BLE001 - the client gets a response, and other requests continue
            self.served[operation, shown_error(error).code] += 1
            if not isinstance(error, ServiceError | PeerUnavailable):
                self._report(format_request_id(request_id).decode(), type(error).__name__)
            if http.transport is not None and http.writer.output_size:
                http.transport.abort()  # part of an object was sent: it must not look complete
            answer = error_answer(error, request_id, http.path, with_body=http.method != "HEAD")
        return answer

    def _receive(self, http: BaseRequest) -> ReceivedRequest:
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
        understood = {name: stored_etags(name, value) for name, value in headers.items()}
        return ReceivedRequest(parse(http.method, path, query, understood, self._domain), signed)

    async def _delete_objects(self, received: ReceivedRequest, http: BaseRequest) -> Response:
        """Serve DeleteObjects."""
        body = await Body(http, received.parsed.headers).read(_MOST_LISTED)
        deletions, is_quiet = parse_deletions(received.parsed.target.bucket, body)
        await self._customers.permit(
            received, deleted=tuple([(entry.name.key, entry.name.version) for entry in deletions])
        )
        headers = selected(received.parsed.headers, (BYPASS,))
        result = await delete_several(self._store, deletions, headers, is_quiet=is_quiet)
        names = {replace(entry.name, version="") for entry in deletions}
        await gathered([partial(self._changes.clean_up, name) for name in names])
        return xml_answer(tostring(result))

    async def _preflight(self, http: BaseRequest) -> Response:
        """Serve a CORS preflight request, which needs no signature; raises ServiceError."""
        method = http.headers.get("Access-Control-Request-Method", "")
        named = http.headers.get("Access-Control-Request-Headers", "").lower().split(",")
        allowed = await self._shared(http, method, [name.strip() for name in named if name.strip()])
        if not allowed:
            raise ServiceError("AccessForbidden", "CORSResponse: This CORS request is not allowed.")
        return Response(headers=allowed)

    async def _shared(self, http: BaseRequest, method: str, headers: Collection[str] = ()) -> dict[str, str]:
        """Return the CORS response headers, if the bucket's CORS rules allow the request.

        The rules are evaluated here because object stores disagree about buckets without rules. Raises ServiceError.
        """
        origin = http.headers.get("Origin", "")
        if not origin or not all(map(str.isascii, (origin, *headers))):
            return {}
        bucket, _ = address(http.raw_path.partition("?")[0].encode(), http.host, self._domain)
        check_bucket_name(bucket)
        response, rules = await self._store.read("GET", bucket, "cors")
        if response.status == HTTPStatus.NOT_FOUND:
            return {}
        require_success(response, rules)
        return shared(rules, origin, method, headers)
