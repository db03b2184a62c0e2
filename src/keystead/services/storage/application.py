"""Leads each request to what serves it, and answers with an error if that fails."""

from base64 import b64encode
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from functools import partial
from hashlib import md5
from typing import Any, Final, TypeAlias
from xml.etree.ElementTree import tostring

from aiohttp.web import BaseRequest, Response, StreamResponse
from msgspec.structs import replace

from keystead.core.objects.cross_origin import shared
from keystead.core.objects.documents import document, parse_document
from keystead.core.objects.headers import BYPASS
from keystead.core.objects.names import key_of, stored_name
from keystead.core.objects.requests import ObjectName, address, check_bucket_name, parse
from keystead.core.ports import Clock, Randomness
from keystead.core.protocols.authentication import MOST_DELETED, StorageRequest
from keystead.core.request_ids import RequestIds, format_request_id
from keystead.errors import PeerUnavailable, ServiceError
from keystead.services.storage.amendments import Amendments, ReadLevel
from keystead.services.storage.answers import error_answer, shown_error, stored_etags, xml_answer
from keystead.services.storage.bodies import Body
from keystead.services.storage.buckets import Buckets
from keystead.services.storage.changes import Changes
from keystead.services.storage.customers import AuthenticationService, Customers, KeyService, ReceivedRequest
from keystead.services.storage.listings import Listings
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
"""Logs the id of a failed request and the name of the error. No value of the request reaches a log."""
UNKNOWN: Final = "unknown"
_LEFT: Final = 499
"""Status without a meaning for anybody."""
_PREFLIGHT: Final = "OPTIONS"
_MISSING: Final = 404
_MOST_LISTED: Final = 2 * 1024 * 1024
"""Bytes of the longest list of objects to delete."""
_DELETION_ELEMENTS: Final[Mapping[str, Callable[[str], str]]] = {
    "Key": stored_name,
    "VersionId": str,
    "ETag": partial(stored_etags, "if-match"),
}
"""Elements that such a list may have for each object, with what turns their text into that of the object store."""


def deletions(body: bytes) -> tuple[tuple[tuple[str, str], ...], bytes]:
    """Return the objects and versions that a client lists, and the list of just these for the object store.

    That list is written anew: the object store could understand a repeated or nested element in another way, and delete
    what nobody permitted. Raises ServiceError MalformedXML.
    """
    root = parse_document(body)
    listed = [{one.tag.rpartition("}")[2]: one.text or "" for one in entry} for entry in root.iterfind("{*}Object")]
    if not 0 < len(listed) <= MOST_DELETED:
        raise ServiceError("MalformedXML", f"The list has to name 1 to {MOST_DELETED} objects.")
    for entry, element in zip(listed, root.iterfind("{*}Object"), strict=True):
        if (
            not entry.get("Key")
            or not entry.keys() <= _DELETION_ELEMENTS.keys()
            or len(list(element.iter())) != 1 + len(entry)
        ):
            raise ServiceError("MalformedXML", "Each object has one Key, and at most one VersionId and one ETag.")
    stored: list[tuple[str, Any]] = [("Quiet", root.findtext("{*}Quiet", "false"))]
    stored += [
        ("Object", {name: _DELETION_ELEMENTS[name](value) for name, value in one.items() if value}) for one in listed
    ]
    return tuple([(one["Key"], one.get("VersionId", "")) for one in listed]), document("Delete", stored)


class Application:
    """Answers HTTP requests. Owned by one event loop."""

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
        objects = Objects(store, customers, stored, changes, transfers, randomness)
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
        """Requests since the start, by operation and the code of the error."""
        self._serve: Mapping[str, Serve] = {
            "AbortMultipartUpload": uploads.abort,
            "CompleteMultipartUpload": uploads.complete,
            "CopyObject": objects.copy,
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
            "PutObjectTagging": changes.put_tagging,
            "RewrapObject": changes.rewrap,
            "UploadPart": uploads.put_part,
            "UploadPartCopy": uploads.copy_part,
        }
        """Other operations concern the object store alone."""
        self._relay = buckets.relay

    async def __call__(self, http: BaseRequest) -> StreamResponse:
        """Answer one request."""
        sharing: dict[str, str] = {}
        if "Origin" in http.headers and http.method != _PREFLIGHT:
            with suppress(ServiceError):  # which the request itself meets, too
                sharing = await self._shared(http, http.method)
        answer = await self._answer(http, sharing)
        if not answer.prepared:
            answer.headers.update(sharing)
        if not http.content.is_eof():
            answer.force_close()  # what is left of the body is not the next request
        return answer

    async def _answer(self, http: BaseRequest, sharing: Mapping[str, str]) -> StreamResponse:
        """Return the answer to a request, whatever happens. ``sharing`` are the headers that it has for web pages."""
        request_id, operation = self._request_ids.make(), UNKNOWN
        try:
            if http.method == _PREFLIGHT:
                return await self._preflight(http)
            received = replace(self._receive(http), sharing=sharing)
            operation = received.parsed.operation.name
            answer = await self._serve.get(operation, self._relay)(received, http)
            if not answer.prepared:
                answer.headers["x-amz-request-id"] = format_request_id(request_id).decode()
            self.served[operation, ""] += 1
        except ConnectionError:  # the client has left, and gets nothing of this answer
            self.served[operation, "ClientClosedRequest"] += 1
            answer = Response(status=_LEFT)
            answer.force_close()
            return answer
        except Exception as error:  # noqa: BLE001 - the client gets an answer, and other requests go on
            self.served[operation, shown_error(error).code] += 1
            if not isinstance(error, ServiceError | PeerUnavailable):
                self._report(format_request_id(request_id).decode(), type(error).__name__)
            if http.transport is not None and http.writer.output_size:
                http.transport.abort()  # part of an object was sent: it must not look whole
            answer = error_answer(error, request_id, http.path, with_body=http.method != "HEAD")
        return answer

    def _receive(self, http: BaseRequest) -> ReceivedRequest:
        """Return the parsed request; raises ServiceError."""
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
        """Delete the objects in a list."""
        listed, stored = deletions(await Body(http, received.parsed.headers).read(_MOST_LISTED))
        await self._customers.permit(received, deleted=listed)
        headers = selected(received.parsed.headers, (BYPASS,))
        headers["content-md5"] = b64encode(md5(stored, usedforsecurity=False).digest()).decode()
        response, answer = await self._store.read("POST", received.parsed.target.bucket, "delete", headers, stored)
        require_success(response, answer)
        names = {ObjectName(received.parsed.target.bucket, key) for key, _ in listed}
        await gathered([partial(self._changes.clean_up, name) for name in names])
        result = parse_document(answer)
        for name in result.iterfind("*/{*}Key"):
            name.text = key_of(name.text or "")
        return xml_answer(tostring(result))

    async def _preflight(self, http: BaseRequest) -> Response:
        """Say whether a web page may make a request, which needs no signature yet; raises ServiceError."""
        method = http.headers.get("Access-Control-Request-Method", "")
        named = http.headers.get("Access-Control-Request-Headers", "").lower().split(",")
        allowed = await self._shared(http, method, [name.strip() for name in named if name.strip()])
        if not allowed:
            raise ServiceError("AccessForbidden", "CORSResponse: This CORS request is not allowed.")
        return Response(headers=allowed)

    async def _shared(self, http: BaseRequest, method: str, headers: Collection[str] = ()) -> dict[str, str]:
        """Return the headers that let a web page read an answer, if the bucket's CORS rules allow it.

        Object stores do not agree on what holds for buckets without rules. Raises ServiceError.
        """
        origin = http.headers.get("Origin", "")
        if not origin or not all(map(str.isascii, (origin, *headers))):
            return {}
        bucket, _ = address(http.raw_path.partition("?")[0].encode(), http.host, self._domain)
        check_bucket_name(bucket)
        response, rules = await self._store.read("GET", bucket, "cors")
        if response.status == _MISSING:
            return {}
        require_success(response, rules)
        return shared(rules, origin, method, headers)
