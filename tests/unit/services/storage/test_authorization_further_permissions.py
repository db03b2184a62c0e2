"""The permissions whose need depends on what is stored. ``tests/unit/access`` tests their explicit denial."""

import pytest
from msgspec.structs import replace

from keystead.core.objects.access import ASKS_FOR_FURTHER_PERMISSIONS, PROTECTED_RESPONSE_HEADERS
from keystead.core.objects.documents import encode_document
from keystead.errors import ServiceError
from tests.unit.services.storage.guarded_requests import run_guarded
from tests.unit.services.storage.installation import change_stored_headers

MODE, DATE, HOLD = (f"x-amz-object-lock-{name}" for name in ("mode", "retain-until-date", "legal-hold"))
TAG_COUNT = "x-amz-tagging-count"


@pytest.mark.parametrize("method", ["GET", "HEAD"])
@pytest.mark.parametrize(
    ("action", "query", "hidden"),
    [
        ("s3:ListBucket", "", set()),
        ("s3:GetObjectTagging", "", {TAG_COUNT}),
        ("s3:GetObjectTagging", "?versionId=null", set()),
        ("s3:GetObjectVersionTagging", "?versionId=null", {TAG_COUNT}),
        ("s3:GetObjectRetention", "", {MODE, DATE}),
        ("s3:GetObjectLegalHold", "", {HOLD}),
    ],
)
def test_each_protected_header_is_hidden_only_by_a_deny_of_its_own_action(method, action, query, hidden):
    async def scenario(one):
        change_stored_headers(one, "bucket/old", {MODE: "GOVERNANCE", DATE: "2001-01-01T00:00:00Z", HOLD: "ON"})
        statements = [
            {"Effect": "Allow", "Action": ["s3:GetObject", "s3:GetObjectVersion"], "Resource": "*"},
            {"Effect": "Deny", "Action": action, "Resource": "*"},
        ]
        user = one.authentication.create_user("user", {"Version": "2012-10-17", "Statement": statements})
        response = await one.call_as(user, method, f"/bucket/old{query}")
        assert (response.status, PROTECTED_RESPONSE_HEADERS.keys() - response.headers.keys()) == (200, hidden)

    run_guarded(scenario)


@pytest.mark.parametrize(("action", "query"), [("s3:DeleteObject", ""), ("s3:DeleteObjectVersion", "?versionId=null")])
def test_a_deletion_needs_no_allow_of_the_other_action(action, query):
    async def scenario(one):
        assert (await one.call_as(one.create_user(action), "DELETE", f"/bucket/old{query}")).status == 204
        assert "bucket/old" not in one.store.entries

    run_guarded(scenario)


def test_a_document_that_looks_like_the_question_is_authorized_as_usual():
    async def scenario(one):
        user = one.create_user("s3:GetObject")
        assert (await one.call_as(user, "PUT", "/bucket?policy", None, ASKS_FOR_FURTHER_PERMISSIONS)).status == 403

    run_guarded(scenario)


def test_an_authentication_service_that_ignores_the_question_still_serves_requests():
    """Version 0.10 takes it for a request that accepts no partial permission."""

    async def scenario(one):
        authorize = one.authorize

        def authorize_without_question(request):
            return authorize(replace(request, body=request.body.replace(ASKS_FOR_FURTHER_PERMISSIONS, b"")))

        one.authorize = authorize_without_question
        user = one.create_user(["s3:GetObject", "s3:DeleteObject"], "arn:aws:s3:::bucket/old")
        assert (await one.call_as(user, "HEAD", "/bucket/old")).headers[TAG_COUNT] == "1"
        body = encode_document("Delete", [("Object", {"Key": "denied"}), ("Object", {"Key": "old"})])
        assert (await one.call_as(user, "POST", "/bucket?delete", None, body)).status == 200
        assert "bucket/old" not in one.store.entries

    run_guarded(scenario)


def test_nothing_is_deleted_if_the_question_is_refused():
    async def scenario(one):
        authorize = one.authorize

        async def refuse_question(request):
            if request.body == ASKS_FOR_FURTHER_PERMISSIONS:
                raise ServiceError("AccessDenied")
            return await authorize(request)

        one.authorize = refuse_question
        assert (await one.call_as(one.root, "DELETE", "/bucket/old")).status == 403
        assert one.list_writes() == []

    run_guarded(scenario)
