"""Sends requests through the authorization of the storage service."""

from datetime import UTC, datetime
from types import SimpleNamespace

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest

from keystead.core.objects.documents import encode_document, parse_document
from keystead.core.objects.headers import COPY_SOURCE_HEADER
from keystead.core.objects.operations import OPERATIONS
from keystead.core.objects.requests import parse_s3_request
from keystead.core.protocols.authentication import RequestFailure
from keystead.errors import ServiceError
from keystead.services.storage.records.upload_records import hash_upload_path_and_id
from tests.simulators.loop import simulate
from tests.simulators.object_store import Entry
from tests.unit.services.authentication import storage_authentication as authentication
from tests.unit.services.storage.installation import CONTENT, Installation

RECORD_PATH = "keystead-system/buckets/bucket"
UPLOAD_PATH = f"keystead-system/uploads/{hash_upload_path_and_id('bucket/old', '1')}"


class GuardedInstallation(Installation):
    """Has the tagged object ``/bucket/old`` and its upload ``1``, and verifies signatures and policies."""

    async def prepare(self):
        await self.call("PUT", "/bucket/old", {"x-amz-tagging": "a=b"}, CONTENT)
        self.authentication = authentication.Service()
        self.root = self.authentication.callers[authentication.OWNER]
        envelope = self.store.entries["bucket/old"].headers["x-amz-meta-keystead"]
        self.store.entries[UPLOAD_PATH] = Entry(envelope.encode(), {}, {})
        self.store.entries[RECORD_PATH] = Entry(self.authentication.record, {}, {})
        self.store.requests.clear()
        self.owner = self
        self.now = 0

    async def authorize(self, request):
        self.operation = parse_s3_request(request.method, request.path, request.query, request.headers, "").operation
        verdict = self.authentication.authorizer.authorize(
            request, authentication.STORAGE, authentication.PROOF_KEYS, self.now
        )
        if isinstance(verdict, RequestFailure):
            raise ServiceError(verdict.code, verdict.message)
        return SimpleNamespace(request=verdict, voucher=b"")

    def create_user(self, actions, resource="*", **members):
        statement = {"Effect": "Allow", "Action": actions, "Resource": resource, **members}
        return self.authentication.create_user("user", {"Version": "2012-10-17", "Statement": [statement]})

    async def call_as(self, caller, method, target, headers=None, body=b""):
        request = AWSRequest(method=method, url=f"http://localhost{target}", data=body, headers=headers)
        if caller is not None:
            Signer(caller, (headers or {}).get("x-amz-content-sha256")).add_auth(request)
            signed_at = datetime.strptime(request.headers["x-amz-date"], "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
            self.now = int(signed_at.timestamp() * 1000)
        return await self.call(method, target, dict(request.headers), body)

    def list_writes(self):
        return [(method, name) for method, name in self.store.requests if method not in ("GET", "HEAD")]


class Signer(S3SigV4Auth):
    """Signs a given payload hash, or else that of the body."""

    def __init__(self, caller, payload_hash):
        super().__init__(caller, "s3", authentication.REGION)
        self._payload_hash = payload_hash

    def payload(self, request):
        return self._payload_hash or super().payload(request)


def run_guarded(scenario):
    async def main():
        installation = GuardedInstallation()
        await installation.prepare()
        await scenario(installation)

    simulate(main)


def build_request(route, key):
    """Return the method, target, headers and body of a request for a row of the table of operations."""
    scope, method, subresource = route
    path = {"service": "/", "bucket": "/bucket", "object": f"/bucket/{key}"}[scope]
    query = {"": "", "copy": "", "copy part": "?uploadId=1"}.get(subresource, f"?{subresource}=1")
    if OPERATIONS[route].name.startswith("UploadPart"):
        query += "&partNumber=1"
    headers = {COPY_SOURCE_HEADER: f"bucket/{key}"} if subresource.startswith("copy") else {}
    if subresource == "copy":
        headers["x-amz-metadata-directive"] = "REPLACE"
    body = encode_document("Delete", {"Object": {"Key": key}}) if subresource == "delete" else b""
    return method, path + query, headers, body


def get_error_code(response):
    return parse_document(response.content).findtext("Code")
