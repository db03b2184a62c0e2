"""Every S3 operation is authorized before it writes or reveals anything, by the real authentication service's code."""

import asyncio
import json
from unittest.mock import AsyncMock

import pytest
from botocore.credentials import Credentials
from msgspec.structs import replace

from keystead.core.objects.documents import encode_document
from keystead.core.objects.headers import COPY_SOURCE_HEADER, KMS_KEY_HEADER
from keystead.core.objects.operations import OPERATIONS
from keystead.core.protocols.aws_json.extension import CREATE_KEY_OPERATION
from keystead.errors import ServiceError
from keystead.identifiers import alias_arn
from tests.simulators.object_store import Entry
from tests.simulators.storage_service import ACCOUNT, REGION
from tests.unit.services.authentication.storage_authentication import OWNER
from tests.unit.services.storage.guarded_requests import (
    UPLOAD_PATH,
    build_request,
    get_error_code,
    run_guarded,
)

UNSIGNED_METHODS = {"OPTIONS"}
"""A CORS preflight is the only request that needs no signature. Health checks go to the monitoring socket."""


@pytest.mark.parametrize("route", OPERATIONS, ids=lambda route: OPERATIONS[route].name)
def test_unsigned_forged_and_denied_requests_are_refused_and_change_nothing(route):
    async def scenario(one):
        for caller, code in (
            (None, "AccessDenied"),
            (Credentials(one.root.access_key, "wrong"), "SignatureDoesNotMatch"),
            (one.create_user("kms:*"), "AccessDenied"),
        ):
            for key in ("old", "missing"):
                response = await one.call_as(caller, *build_request(route, key))
                assert response.status == 403
                assert route[1] == "HEAD" or get_error_code(response) == code
                assert one.operation == OPERATIONS[route]
        assert one.list_writes() == []
        assert {name.partition("/")[0] for _, name in one.store.requests} <= {"keystead-system"}

    run_guarded(scenario)


def test_only_a_preflight_needs_no_signature():
    async def scenario(one):
        rule = {"AllowedOrigin": "*", "AllowedMethod": "GET"}
        one.store.cors_rules = encode_document("CORSConfiguration", {"CORSRule": rule})
        headers = {"Origin": "https://example.com", "Access-Control-Request-Method": "GET"}
        methods = ("GET", "HEAD", "PUT", "POST", "DELETE", "OPTIONS", "PATCH", "TRACE")
        served = {method for method in methods if (await one.call(method, "/bucket/old", headers)).status < 400}
        assert served == UNSIGNED_METHODS
        assert one.list_writes() == []

    run_guarded(scenario)


def test_a_damaged_upload_is_not_revealed():
    async def scenario(one):
        one.store.entries[UPLOAD_PATH] = Entry(b"damaged", {}, {})
        assert (await one.call("PUT", "/bucket/old?uploadId=1&partNumber=1")).status == 403

    run_guarded(scenario)


@pytest.mark.parametrize("subresource", ["uploadId", "copy part"])
@pytest.mark.parametrize(("required_key", "status"), [("first", 200), ("second", 403)])
def test_a_part_is_authorized_with_the_kms_key_of_its_upload(subresource, required_key, status):
    async def scenario(one):
        condition = {"StringNotEquals": {f"s3:{KMS_KEY_HEADER}": getattr(one, required_key)}}
        denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::bucket/*"}
        policy = json.dumps({"Version": "2012-10-17", "Statement": [denial | {"Condition": condition}]})
        assert (await one.call_as(one.root, "PUT", "/bucket?policy=", body=policy.encode())).status == 204
        response = await one.call_as(one.root, *build_request(("object", "PUT", subresource), "old"))
        assert response.status == status

    run_guarded(scenario)


def test_an_acl_needs_no_permission_to_list_and_hides_a_missing_object():
    async def scenario(one):
        user = one.create_user("s3:GetObjectAcl")
        found = await one.call_as(user, "GET", "/bucket/old?acl=")
        assert f"<Owner><ID>{OWNER}</ID>".encode() in found.content
        assert get_error_code(await one.call_as(user, "GET", "/bucket/missing?acl=")) == "AccessDenied"

    run_guarded(scenario)


def test_a_bucket_policy_cannot_allow_an_identity_provider():
    async def scenario(one):
        provider = {"Federated": "arn:aws:iam::000000000000:oidc-provider/ci"}
        allow = {"Effect": "Allow", "Principal": provider, "Action": "s3:*", "Resource": "arn:aws:s3:::bucket/*"}
        response = await one.call_as(one.root, "PUT", "/bucket?policy=", body=json.dumps({"Statement": allow}).encode())
        assert b"Name its roles" in response.content

    run_guarded(scenario)


def test_each_object_of_a_batch_deletion_needs_permission(monkeypatch):
    send = AsyncMock(return_value=[])
    monkeypatch.setattr("keystead.services.storage.handlers.deletions._send_delete_objects", send)

    async def scenario(one):
        user = one.create_user("s3:DeleteObject", ["arn:aws:s3:::bucket", "arn:aws:s3:::bucket/own"])
        document = encode_document("Delete", [("Object", {"Key": "own"}), ("Object", {"Key": "old"})])
        assert b"AccessDenied" in (await one.call_as(user, "POST", "/bucket?delete=", body=document)).content
        assert [deletion.name.key for deletion in send.call_args.args[1]] == ["own"]
        assert one.list_writes() == []

    run_guarded(scenario)


@pytest.mark.parametrize("target", ["/bucket/old", "/bucket/new"])
def test_a_copy_that_may_not_copy_tags_writes_nothing(target):
    """Only the source shows that the copy needs this permission."""

    async def scenario(one):
        user = one.create_user(["s3:GetObject", "s3:PutObject"])
        headers = {COPY_SOURCE_HEADER: "bucket/old", KMS_KEY_HEADER: one.second}
        assert (await one.call_as(user, "PUT", target, headers)).status == 403
        assert one.list_writes() == []

    run_guarded(scenario)


@pytest.mark.parametrize(("actions", "status"), [(["s3:GetObject"], 403), (["s3:GetObject", "s3:ListBucket"], 404)])
def test_only_a_caller_who_may_list_learns_that_an_object_is_missing(actions, status):
    async def scenario(one):
        assert (await one.call_as(one.create_user(actions), "GET", "/bucket/missing")).status == status

    run_guarded(scenario)


@pytest.mark.parametrize("query", ["", "?uploadId=1&partNumber=1"])
def test_content_with_a_forged_chunk_signature_is_not_stored(query):
    async def scenario(one):
        headers = {"x-amz-content-sha256": "STREAMING-AWS4-HMAC-SHA256-PAYLOAD", "x-amz-decoded-content-length": "1"}
        if not query:
            headers[KMS_KEY_HEADER] = one.first
        signature = "chunk-signature=" + "0" * 64
        body = f"1;{signature}\r\na\r\n0;{signature}\r\n\r\n".encode()
        response = await one.call_as(one.root, "PUT", f"/bucket/old{query}", headers, body)
        assert get_error_code(response) == "SignatureDoesNotMatch"
        assert one.list_writes() == []

    run_guarded(scenario)


def test_a_setting_that_loses_a_race_is_authorized_again_with_the_new_record():
    async def scenario(one):
        block = encode_document("PublicAccessBlockConfiguration", {"BlockPublicPolicy": "true"})
        await asyncio.gather(
            one.call_as(one.root, "PUT", "/bucket?publicAccessBlock=", body=block),
            one.call_as(one.root, "DELETE", "/bucket?ownershipControls="),
        )
        assert (await one.call_as(one.root, "GET", "/bucket?publicAccessBlock=")).status == 200
        assert (await one.call_as(one.root, "GET", "/bucket?ownershipControls=")).status == 404

    run_guarded(scenario)


@pytest.mark.parametrize("key", ["", "alias/aws/s3", alias_arn(REGION, ACCOUNT, "alias/aws/s3")])
def test_creating_the_default_key_and_then_using_it_each_need_a_proof_of_their_own(key):
    """The key is created whether the request names it or no key."""

    async def scenario(one):
        execute = one.keys.execute
        sent = []

        async def execute_without_default_key(request, *arguments):
            sent.append(request)
            if request.action == CREATE_KEY_OPERATION:
                return b"{}"
            if len(sent) == 1:
                raise ServiceError("NotFoundException")
            alias = key or alias_arn(REGION, ACCOUNT, "alias/aws/s3")
            body = request.body.replace(alias.encode(), one.first.encode())
            return await execute(replace(request, body=body), *arguments)

        one.keys.execute = execute_without_default_key
        headers = {"x-amz-server-side-encryption-aws-kms-key-id": key} if key else {}
        assert (await one.call_as(one.root, "PUT", "/bucket/new", headers)).status == 200
        assert [request.action for request in sent] == ["GenerateDataKey", CREATE_KEY_OPERATION, "GenerateDataKey"]
        assert len({request.proof for request in sent}) == 3

    run_guarded(scenario)


def test_a_preflight_request_does_not_reach_the_system_bucket():
    async def scenario(installation):
        headers = {"Origin": "https://example.org", "Access-Control-Request-Method": "GET"}
        await installation.call("OPTIONS", "/keystead-system/buckets", headers)
        assert not installation.store.requests

    run_guarded(scenario)


@pytest.mark.parametrize(
    ("method", "target"), [("POST", "/bucket?delete="), ("PUT", "/bucket?encryption="), ("PUT", "/new-bucket")]
)
def test_a_document_is_read_only_after_a_valid_signature(method, target):
    async def scenario(one):
        callers = (None, Credentials(one.root.access_key, "wrong"), one.root)
        responses = [await one.call_as(caller, method, target, body=bytes(3 * 2**20)) for caller in callers]
        assert list(map(get_error_code, responses)) == ["AccessDenied", "SignatureDoesNotMatch", "EntityTooLarge"]
        assert "NoSuchBucket" not in one.authentication.authorizer.verdict_counts

    run_guarded(scenario)


@pytest.mark.parametrize(
    ("target", "headers", "problem"),
    [
        ("/new-bucket", {}, b"more than 1000 elements"),
        ("/bucket?encryption=", {}, b"more than 1000 elements"),
        ("/bucket?cors=", {}, b"EntityTooLarge"),
        ("/bucket/new", dict.fromkeys("abcde", "a" * 30_000), b"RequestHeaderSectionTooLarge"),
    ],
)
def test_requests_that_would_delay_other_clients_are_refused(target, headers, problem):
    async def scenario(one):
        response = await one.call_as(one.root, "PUT", target, headers, b"<a>" + b"<b/>" * 20_000 + b"</a>")
        assert problem in response.content

    run_guarded(scenario)


def test_a_batch_deletion_stops_if_an_object_that_it_has_not_locked_becomes_allowed(monkeypatch):
    async def scenario(one):
        user = one.create_user("s3:ListBucket")
        document = encode_document("Delete", [("Object", {"Key": "old"})])
        assert (await one.call_as(user, "POST", "/bucket?delete=", body=document)).status == 200
        denied_positions = iter([(0,), ()])
        monkeypatch.setattr(one.authentication.authorizer, "_require_access", lambda _: next(denied_positions))
        monkeypatch.setattr("keystead.services.storage.application.MAX_DECISION_AGE_SECONDS", -1)
        assert (await one.call_as(user, "POST", "/bucket?delete=", body=document)).status == 503
        assert one.list_writes() == []

    run_guarded(scenario)
