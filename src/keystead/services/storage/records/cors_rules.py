"""Keeps buckets' CORS rules in the system bucket. Only this service evaluates them, and stores reject valid ones."""

from http import HTTPStatus

from aiohttp.web import BaseRequest, Response

from keystead.core.objects.cors import check_cors_rules
from keystead.core.objects.requests import SYSTEM_BUCKET
from keystead.errors import ServiceError
from keystead.services.storage.requests import AuthorizedRequest
from keystead.services.storage.responses import build_xml_response
from keystead.services.storage.store.object_store import ObjectStore, require_success


class CorsHandler:
    """Serves GetBucketCors, PutBucketCors and DeleteBucketCors. Owned by one event loop."""

    def __init__(self, store: ObjectStore) -> None:
        self._store = store

    async def read_rules(self, bucket: str) -> bytes:
        """Return a bucket's rules, or empty bytes if it has none; raises ServiceError."""
        rules, _ = await self._store.get(_build_record_path(bucket))
        return rules or await self._read_store_configuration(bucket)

    async def get(self, request: AuthorizedRequest, _http: BaseRequest) -> Response:
        """Return the rules."""
        rules = await self.read_rules(request.parsed.target.bucket)
        if not rules:
            raise ServiceError("NoSuchCORSConfiguration", "The CORS configuration does not exist")
        return build_xml_response(rules)

    async def put(self, request: AuthorizedRequest, _http: BaseRequest) -> Response:
        """Replace the rules."""
        check_cors_rules(request.document)
        bucket = request.parsed.target.bucket
        require_success(*await self._store.read("PUT", _build_record_path(bucket), body=request.document))
        await self._delete_store_configuration(bucket)
        return Response()

    async def delete(self, request: AuthorizedRequest, _http: BaseRequest) -> Response:
        """Delete the rules. The record goes last, so that an interruption brings no older rules back."""
        bucket = request.parsed.target.bucket
        await self._delete_store_configuration(bucket)
        await delete_cors_record(self._store, bucket)
        return Response(status=HTTPStatus.NO_CONTENT)

    async def _read_store_configuration(self, bucket: str) -> bytes:
        """Return the rules that were set below format level 5, as the bucket's configuration in the object store."""
        response, rules = await self._store.read("GET", bucket, "cors")
        if response.status in (HTTPStatus.NOT_FOUND, HTTPStatus.NOT_IMPLEMENTED):
            return b""
        require_success(response, rules)
        return rules

    async def _delete_store_configuration(self, bucket: str) -> None:
        if await self._read_store_configuration(bucket):
            require_success(*await self._store.read("DELETE", bucket, "cors"))


async def delete_cors_record(store: ObjectStore, bucket: str) -> None:
    """Delete the record of a bucket's rules, if there is one; raises ServiceError."""
    response, body = await store.read("DELETE", _build_record_path(bucket))
    if response.status != HTTPStatus.NOT_FOUND:
        require_success(response, body)


def _build_record_path(bucket: str) -> str:
    return f"{SYSTEM_BUCKET}/cors/{bucket}"
