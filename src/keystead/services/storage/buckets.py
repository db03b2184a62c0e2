"""Serves bucket operations, and maintains the bucket records."""

from contextlib import suppress
from http import HTTPStatus
from typing import Final

from aiohttp.web import BaseRequest, Response

from keystead.core.objects.amendments import mark_of
from keystead.core.objects.data_keys import write_tagging
from keystead.core.objects.documents import Content, document, name_of, parse_document
from keystead.core.objects.headers import BYPASS
from keystead.core.objects.lifecycle import shown_rules, stored_rules
from keystead.core.objects.new_buckets import ANYWHERE, NewBucket, check_new_name, parse_new_bucket
from keystead.core.objects.requests import SYSTEM_BUCKET
from keystead.errors import ServiceError
from keystead.identifiers import AccountId
from keystead.services.storage.amendments import Amendments
from keystead.services.storage.answers import XML, object_headers, xml_answer
from keystead.services.storage.bodies import Body
from keystead.services.storage.customers import Customers, ReceivedRequest
from keystead.services.storage.lifecycle_tags import put_rules
from keystead.services.storage.listings import decode_token, encode_token, page_size
from keystead.services.storage.null_versions import wait_after_suspending
from keystead.services.storage.object_store import ObjectStore, quoted, require_success, unavailable
from keystead.services.storage.objects import selected
from keystead.services.storage.records import BucketRecords
from keystead.services.storage.stored_listings import pages
from keystead.services.storage.stored_objects import place
from keystead.services.storage.upload_records import delete_upload_records, list_upload_digests

_CONFIGURATION: Final = 1024 * 1024
"""Maximum size of a bucket configuration in a request."""
_MOST_LISTED: Final = 10_000
_UNAVAILABLE: Final = "ServiceUnavailable"
_LIFECYCLE: Final = "PutBucketLifecycleConfiguration"
_WITHOUT_CONTENT: Final = ("PutBucketPolicy", "PutBucketTagging")
_LOCK: Final = "x-amz-bucket-object-lock-enabled"


class Buckets:
    """Serves requests on buckets. Owned by one event loop."""

    def __init__(
        self, store: ObjectStore, customers: Customers, records: BucketRecords, amendments: Amendments
    ) -> None:
        self._store = store
        self._customers = customers
        self._records = records
        self._amendments = amendments

    async def create(self, received: ReceivedRequest, http: BaseRequest) -> Response:
        """Serve CreateBucket.

        The bucket record is written first, so that a name has only one owner. Retrying a failed request completes it.
        Raises ServiceError BucketAlreadyExists if the object store has a bucket of this name that belongs to someone
        else.
        """
        body = await Body(http, received.parsed.headers).read(_CONFIGURATION)
        bucket, wanted = received.parsed.target.bucket, parse_new_bucket(body)
        check_new_name(bucket)
        verdict = (await self._customers.permit(received, body=body)).request
        if wanted != NewBucket() and not verdict.content:  # an authentication service of version 0.2.0 ignores them
            raise ServiceError(_UNAVAILABLE, "Setting a bucket's region or tags needs a newer authentication service.")
        if verdict.record:
            await self._take(bucket, verdict.record)
        await self._store.put(_owned(verdict.account, bucket), b"", {"if-none-match": "*"})
        try:
            is_new = await self._store.make_bucket(bucket, selected(received.parsed.headers, (_LOCK,)))
        except ServiceError as error:
            if error.code != _UNAVAILABLE and (verdict.record or await self._is_missing(bucket)):
                await self._give_up(verdict.account, bucket)
            raise
        if is_new or verdict.record:
            if wanted.tags:
                require_success(*await self._store.read("PUT", bucket, "tagging", {}, write_tagging(wanted.tags)))
        elif wanted != NewBucket() or (verdict.content or verdict.region) != ANYWHERE:
            raise ServiceError(
                "BucketAlreadyOwnedByYou",
                "Your previous request to create the named bucket succeeded and you already own it.",
            )
        return Response(headers={"Location": f"/{bucket}"})

    async def _take(self, bucket: str, record: bytes) -> None:
        """Store the record of a new bucket; raises ServiceError if the name is taken."""
        response, answer = await self._store.read("HEAD", bucket)
        if response.status != HTTPStatus.NOT_FOUND:
            if response.status != HTTPStatus.FORBIDDEN:  # another user's bucket, in a shared object store
                require_success(response, answer)
            raise ServiceError("BucketAlreadyExists", "The requested bucket name is not available.")
        if not await self._records.add(bucket, record):
            raise ServiceError("OperationAborted", "Another request is creating this bucket. Try again.")

    async def _is_missing(self, bucket: str) -> bool:
        response, _ = await self._store.read("HEAD", bucket)
        return response.status == HTTPStatus.NOT_FOUND

    async def _give_up(self, account: AccountId, bucket: str) -> None:
        """Delete the ownership records of a bucket that does not exist in the object store."""
        await self._store.read("DELETE", _owned(account, bucket))
        await self._records.remove(bucket)

    async def delete(self, received: ReceivedRequest, _http: BaseRequest) -> Response:
        """Delete an empty bucket, with its amendments and unfinished uploads.

        Raises ServiceError BucketNotEmpty while the bucket has versions of deleted objects, which could still be
        restored. Not every object store checks for those.
        """
        bucket = received.parsed.target.bucket
        verdict = (await self._customers.permit(received)).request
        if await self._has_versions(bucket):
            raise ServiceError("BucketNotEmpty", "The bucket you tried to delete is not empty")
        left = await self._amendments.list(received.parsed.target)
        uploads: set[str] = set()
        with suppress(ServiceError):  # the sweep finds their records later
            uploads = await list_upload_digests(self._store, bucket)
        response, answer = await self._store.read("DELETE", bucket)
        if response.status != HTTPStatus.NOT_FOUND:  # the first attempt may have ended halfway
            require_success(response, answer)
        if not await self._is_missing(bucket):  # one wrong response must not cost the amendments of live objects
            raise unavailable()
        await self._amendments.delete((*left, mark_of(bucket)))
        for digest in uploads:
            await delete_upload_records(self._store, digest)
        await self._give_up(verdict.account, bucket)
        return Response(status=HTTPStatus.NO_CONTENT)

    async def _has_versions(self, bucket: str) -> bool:
        response, answer = await self._store.read("GET", bucket, "versions&max-keys=1")
        if response.status in (HTTPStatus.NOT_FOUND, HTTPStatus.NOT_IMPLEMENTED):  # no bucket, or no versioning
            return False
        require_success(response, answer)
        return any(name_of(entry) in ("Version", "DeleteMarker") for entry in parse_document(answer))

    async def list(self, received: ReceivedRequest, _http: BaseRequest) -> Response:
        """List the buckets of the client's account."""
        account = (await self._customers.permit(received)).request.account
        asked = received.parsed.parameters
        most, after = page_size(asked, "max-buckets", _MOST_LISTED), decode_token(asked)
        await self._records.prepare()
        folder = _owned(account, "").partition("/")[2]
        query = f"list-type=2&prefix={quoted(folder + asked.get('prefix', ''))}"
        query += f"&start-after={quoted(folder + after)}" if after else ""
        found = [
            (entry.findtext("{*}Key", "").removeprefix(folder), entry.findtext("{*}LastModified", ""))
            async for page in pages(self._store, SYSTEM_BUCKET, query)
            for entry in page.iterfind("{*}Contents")
        ]
        shown = [("Bucket", {"Name": name, "CreationDate": made}) for name, made in found[:most]]
        members: dict[str, Content] = {"Owner": {"ID": account, "DisplayName": account}, "Buckets": shown}
        if shown and len(found) > most:
            members["ContinuationToken"] = encode_token(found[most - 1][0])
        if "prefix" in asked:
            members["Prefix"] = asked["prefix"]
        return xml_answer(document("ListAllMyBucketsResult", members))

    async def head(self, received: ReceivedRequest, _http: BaseRequest) -> Response:
        """Serve HeadBucket: confirm that the bucket exists and that the caller may list it."""
        verdict = (await self._customers.permit(received)).request
        return Response(headers={"x-amz-bucket-region": verdict.region})

    async def location(self, received: ReceivedRequest, _http: BaseRequest) -> Response:
        """Return the region of a bucket."""
        region = (await self._customers.permit(received)).request.region
        shown = "" if region == "us-east-1" else region
        return xml_answer(document("LocationConstraint", shown))

    async def show(self, received: ReceivedRequest, _http: BaseRequest) -> Response:
        """Return the bucket policy or the default encryption, both of which are in the bucket record."""
        content = (await self._customers.permit(received)).request.content
        is_policy = received.parsed.operation.name == "GetBucketPolicy"
        return Response(text=content, content_type="application/json" if is_policy else XML)

    async def change(self, received: ReceivedRequest, http: BaseRequest) -> Response:
        """Set or delete the bucket policy or the default encryption in the bucket record."""
        body = await Body(http, received.parsed.headers).read(_CONFIGURATION)
        bucket = received.parsed.target.bucket
        record, etag = await self._records.current(bucket)
        verdict = (await self._customers.permit(received, record=record, body=body)).request
        await self._records.replace(bucket, verdict.record, etag)
        return Response(status=_status(received))

    async def relay(self, received: ReceivedRequest, http: BaseRequest) -> Response:
        """Forward a request that only the object store handles, such as versioning or reading an object's lock."""
        body = await Body(http, received.parsed.headers).read(_CONFIGURATION)
        await self._customers.permit(received)
        query = "&".join(
            f"{name}={quoted(value)}" if value else name for name, value in received.parsed.parameters.items()
        )
        if body and received.parsed.operation.name == _LIFECYCLE:
            await put_rules(self._store, self._amendments, received.parsed.target.bucket, stored_rules(body))
            return Response()
        target = received.parsed.target
        name = place(target) if target.key else target.bucket
        given = selected(received.parsed.headers, (BYPASS,))
        response, answer = await self._store.read(http.method, name, query, given, body)
        require_success(response, answer)
        if received.parsed.operation.name == "PutBucketVersioning" and b"Suspended" in body:
            await wait_after_suspending(self._store)
        if answer and "lifecycle" in received.parsed.parameters:
            answer = shown_rules(answer)
        return Response(status=_status(received), body=answer or None, headers=object_headers(response))


def _status(received: ReceivedRequest) -> int:
    """Return the status that Amazon S3 uses for this operation. Object stores disagree about it."""
    name = received.parsed.operation.name
    return HTTPStatus.NO_CONTENT if name.startswith("Delete") or name in _WITHOUT_CONTENT else HTTPStatus.OK


def _owned(account: AccountId, bucket: str) -> str:
    """Return the path of the index record through which ListBuckets finds this bucket of an account."""
    return f"{SYSTEM_BUCKET}/accounts/{account}/{bucket}"
