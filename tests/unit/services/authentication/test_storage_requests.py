"""What the authentication service lets the storage service do for a customer: what he signed, and nothing else."""

import json
from hashlib import sha256
from unittest.mock import Mock

import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from msgspec.structs import replace

from keystead.core.objects.buckets import decrypt_bucket_record
from keystead.core.objects.data_keys import StoredDataKey
from keystead.core.objects.documents import encode_document
from keystead.core.protocols.authentication import RequestFailure, S3AuthorizationSuccess, StorageRequest
from keystead.core.protocols.proof import verify_proof
from keystead.core.protocols.sigv4.s3 import extract_expected_region
from keystead.core.tokens.ciphertext_blob import CiphertextBlob
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, KeyId
from keystead.primitives.digest import Mac
from tests.unit.services.authentication.storage_authentication import (
    OWNER,
    PROOF_KEY,
    PROOF_KEYS,
    REGION,
    STORAGE,
    STRANGER,
    Service,
    make_policy,
)

_BLOB = CiphertextBlob(KeyId("0123abcd-0123-4567-89ab-0123456789ab"), 1, bytes(16), bytes(80)).encode()
ATTRIBUTES_HEADER = "x-amz-object-attributes"
DATA_KEY = StoredDataKey(version=1, has_parts=False, region=REGION, account=AccountId("333333333333"), encrypted=_BLOB)
ARN = "arn:aws:s3:::bucket/a/key"


@pytest.fixture
def service():
    """A service in which the owner has made a bucket."""
    return Service()


def test_an_unexpected_exception_is_reported_without_its_message(service, monkeypatch):
    monkeypatch.setattr(service.verifier, "find_credential", Mock(side_effect=KeyError("a secret")))
    assert service.authorize("GET", "/bucket/a/key").code == "InternalError"
    assert service.reported == ["KeyError"]


def test_the_error_for_an_unserved_region_names_the_expected_region(service):
    """Clients sign again for the one that the error names."""
    for target, record in (("/", b""), ("/bucket/a/key", service.record)):
        refused = service.authorize("GET", target, region="US", record=record)
        assert extract_expected_region(ServiceError(refused.code, refused.message)) == REGION


def test_only_the_kms_requests_that_an_s3_request_needs_get_proofs(service):
    """The proof names the customer, the service that acts for him, and his signed request."""
    (request,) = service.expect_allowed("GET", "/bucket/a/key", data_keys=(DATA_KEY,)).key_requests
    claims = verify_proof(Mac(PROOF_KEY), request.proof, STORAGE, request.body, service.now)
    assert (claims.action, claims.principal) == ("Decrypt", f"arn:aws:iam::{OWNER}:root")
    assert claims.context["kms:viaservice"] == "s3.us-east-1.amazonaws.com"
    assert [len(one) for one in claims.chain] == [32]
    assert json.loads(request.body)["EncryptionContext"] == {"aws:s3:arn": ARN}


@pytest.mark.parametrize(
    ("method", "target", "headers", "found", "actions"),
    [
        ("PUT", "/bucket/a/key", {}, {}, ["GenerateDataKey"]),
        ("POST", "/bucket/a/key?uploads=", {}, {}, ["GenerateDataKey"]),
        ("PUT", "/bucket/a/key?partNumber=1&uploadId=x", {}, {"data_keys": (DATA_KEY,)}, ["Decrypt"]),
        (
            "PUT",
            "/bucket/a/key",
            {"x-amz-copy-source": "bucket/old"},
            {"data_keys": (DATA_KEY,) * 2},
            ["GenerateDataKey", "Decrypt"],
        ),
        ("POST", "/bucket/a/key?rewrap=", {}, {"data_keys": (DATA_KEY,)}, ["ReEncrypt"]),
        ("HEAD", "/bucket/a/key", {}, {"data_keys": (DATA_KEY,)}, []),
        ("HEAD", "/bucket/a/key?partNumber=1", {}, {"data_keys": (DATA_KEY,)}, ["Decrypt"]),
        ("GET", "/bucket/a/key?attributes=", {ATTRIBUTES_HEADER: "ETag"}, {"data_keys": (DATA_KEY,)}, []),
        (
            "GET",
            "/bucket/a/key?attributes=",
            {ATTRIBUTES_HEADER: "ObjectParts"},
            {"data_keys": (DATA_KEY,)},
            ["Decrypt"],
        ),
        ("GET", "/bucket/a/key", {}, {}, []),
        ("DELETE", "/bucket/a/key", {}, {}, []),
        ("GET", "/bucket?list-type=2", {}, {}, []),
    ],
)
def test_each_s3_request_leads_to_the_expected_kms_actions(service, method, target, headers, found, actions):
    """Those that read no content need none."""
    verdict = service.expect_allowed(method, target, headers=headers, source_record=service.record, **found)
    assert [one.action for one in verdict.key_requests] == actions


def test_a_copy_with_one_data_key_gets_no_keys(service):
    """The source's data key must be submitted twice."""
    asked = {"headers": {"x-amz-copy-source": "bucket/old"}, "source_record": service.record, "data_keys": (DATA_KEY,)}
    assert service.expect_denied("PUT", "/bucket/a/key", **asked) == "InvalidRequest"


def test_copying_tags_needs_permission_to_read_and_write_them(service):
    """A source without tags needs neither permission."""
    plain = make_policy("s3:GetObject", "*"), make_policy("s3:PutObject", "*"), make_policy("kms:*", "*")
    asked = {
        "headers": {"x-amz-copy-source": "bucket/old"},
        "source_record": service.record,
        "data_keys": (DATA_KEY,) * 2,
    }
    some = service.create_user("copier", *plain, make_policy("s3:GetObjectTagging", "*"))
    service.expect_allowed("PUT", "/bucket/a/key", some, **asked)
    assert service.expect_denied("PUT", "/bucket/a/key", some, copies_tags=True, **asked) == "AccessDenied"
    both = service.create_user(
        "tagger", *plain, make_policy("s3:GetObjectTagging", "*"), make_policy("s3:PutObjectTagging", "*")
    )
    service.expect_allowed("PUT", "/bucket/a/key", both, copies_tags=True, **asked)


def test_getting_attributes_needs_permission_to_read_the_object(service):
    """As in Amazon S3."""
    asked = {"headers": {ATTRIBUTES_HEADER: "ETag"}}
    some = service.create_user("auditor", make_policy("s3:GetObjectAttributes", "*"))
    assert service.expect_denied("GET", "/bucket/a/key?attributes=", some, **asked) == "AccessDenied"
    both = service.create_user("reader", make_policy("s3:GetObjectAttributes", "*"), make_policy("s3:GetObject", "*"))
    service.expect_allowed("GET", "/bucket/a/key?attributes=", both, **asked)
    assert service.expect_denied("GET", "/bucket/a/key?attributes=&versionId=7", both, **asked) == "AccessDenied"


def test_a_compromised_storage_service_cannot_choose_what_is_decrypted(service):
    """Neither a second data key, nor one for a request that stores."""
    assert service.expect_denied("GET", "/bucket/a/key", data_keys=(DATA_KEY, DATA_KEY)) == "InvalidRequest"
    assert service.expect_denied("PUT", "/bucket/a/key", data_keys=(DATA_KEY,)) == "InvalidRequest"


def test_the_kms_key_of_an_object_comes_from_the_request_or_the_bucket(service):
    """A record cannot bring in a key of another account."""

    def key_of(**asked):
        return json.loads(service.expect_allowed("PUT", "/bucket/a/key", **asked).key_requests[0].body)["KeyId"]

    assert key_of() == f"arn:aws:kms:us-east-1:{OWNER}:alias/aws/s3"
    own = "arn:aws:kms:us-east-1:333333333333:alias/theirs"
    assert key_of(headers={"x-amz-server-side-encryption-aws-kms-key-id": own}) == own
    rule = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>aws:kms"
    rule += "</SSEAlgorithm><KMSMasterKeyID>{}</KMSMasterKeyID></ApplyServerSideEncryptionByDefault></Rule>"
    rule += "</ServerSideEncryptionConfiguration>"
    assert service.expect_denied("PUT", "/bucket?encryption=", body=rule.format(own).encode()) == "InvalidArgument"
    changed = service.expect_allowed("PUT", "/bucket?encryption=", body=rule.format("alias/mine").encode())
    assert key_of(record=changed.record) == f"arn:aws:kms:us-east-1:{OWNER}:alias/mine"
    missing = {"record": changed.record, "needs_default_key": True}
    assert service.expect_denied("PUT", "/bucket/a/key", **missing) == "NotFoundException"


@pytest.mark.parametrize("key", ["alias/aws/s3", f"arn:aws:kms:{REGION}:{OWNER}:alias/aws/s3"])
def test_the_default_key_is_created_for_a_bucket_or_request_that_names_it(service, key):
    def record_with_default(default):
        by_default = {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": default}
        rule = {"Rule": {"ApplyServerSideEncryptionByDefault": by_default}}
        body = encode_document("ServerSideEncryptionConfiguration", rule)
        return service.expect_allowed("PUT", "/bucket?encryption=", body=body).record

    named = {"x-amz-server-side-encryption-aws-kms-key-id": key}
    for asked in ({"record": record_with_default(key)}, {"record": record_with_default("alias/a"), "headers": named}):
        (request,) = service.expect_allowed("PUT", "/bucket/a/key", needs_default_key=True, **asked).key_requests
        assert json.loads(request.body)["KeyId"] == "aws/s3"


def test_the_default_key_of_another_account_is_not_created(service):
    named = {"x-amz-server-side-encryption-aws-kms-key-id": f"arn:aws:kms:{REGION}:{STRANGER}:alias/aws/s3"}
    assert service.expect_denied("PUT", "/bucket/a/key", headers=named, needs_default_key=True) == "NotFoundException"


def test_a_rewrapped_data_key_keeps_its_kms_key(service):
    """Unless the request names another one."""

    def key_of(**headers):
        (request,) = service.expect_allowed(
            "POST", "/bucket/a/key?rewrap=", headers=headers, data_keys=(DATA_KEY,)
        ).key_requests
        return json.loads(request.body)["DestinationKeyId"]

    assert key_of() == DATA_KEY.key_arn
    assert key_of(**{"x-amz-server-side-encryption-aws-kms-key-id": "alias/new"}) == "alias/new"


def test_the_default_key_is_created_on_behalf_of_its_owner(service):
    """Whoever stores the first object; with a policy for the storage service alone."""
    user = service.create_user("writer", make_policy("s3:PutObject", "*"))
    (request,) = service.expect_allowed("PUT", "/bucket/a/key", user, needs_default_key=True).key_requests
    claims = verify_proof(Mac(PROOF_KEY), request.proof, STORAGE, request.body, service.now)
    assert (claims.principal, claims.action, request.account) == (
        f"arn:aws:iam::{OWNER}:root",
        "Keystead.CreateKey",
        OWNER,
    )
    assert json.loads(request.body)["KeyId"] == "aws/s3"
    assert claims.is_request_on_callers_behalf
    assert "access-key" not in claims.context, "the owner may be another account"
    assert claims.access_keys == [user.access_key]


def test_only_a_correctly_signed_attempt_with_a_deactivated_key_is_reported(service):
    reported, owner = [], service.callers[OWNER]
    service.verifier.on_deactivated_key = lambda _, attempt: reported.append(attempt.operation)
    users = service.credentials.identities
    service.credentials.replace_identities(
        tuple(replace(user, keys=(replace(user.keys[0], active=False),)) for user in users)
    )
    forged = service.expect_denied("DELETE", "/bucket/a/key", Credentials(owner.access_key, "wrong"))
    assert service.expect_denied("GET", "/bucket/a/key", owner) == forged
    assert reported == ["GetObject"]


@pytest.mark.parametrize("action", ["s3:*", "s3:UpdateObjectEncryption"])
def test_denying_s3_actions_stops_a_rewrap(service, action):
    """Allowing its own action is still enough."""
    rewrap, permission = ("POST", "/bucket/a/key?rewrap="), make_policy("keystead:RewrapObject", "*")
    user = service.create_user("rewrapper", permission)
    assert service.expect_allowed(*rewrap, user, data_keys=(DATA_KEY,)).key_requests
    policy = json.dumps(make_policy(action, "arn:aws:s3:::bucket/*", "Deny", Principal="*")).encode()
    record = service.expect_allowed("PUT", "/bucket?policy=", body=policy).record
    assert service.expect_denied(*rewrap, user, data_keys=(DATA_KEY,), record=record) == "AccessDenied"
    denied = service.create_user("denied", permission, make_policy(action, "*", "Deny"))
    assert service.expect_denied(*rewrap, denied, data_keys=(DATA_KEY,)) == "AccessDenied"


def test_headers_may_be_in_any_language(service):
    """Signed as the bytes that they are."""
    assert service.expect_allowed("PUT", "/bucket/a/key", headers={"x-amz-meta-name": "Às  9h,  voilà"})


def test_policies_decide_who_may_do_what(service):
    """Identity policies within the account; across accounts the bucket's policy too."""
    reader = service.create_user("reader", make_policy("s3:GetObject", "arn:aws:s3:::bucket/a/*"))
    assert service.expect_allowed("GET", "/bucket/a/key", reader)
    assert service.expect_denied("GET", "/bucket/b", reader) == "AccessDenied"
    assert service.expect_denied("PUT", "/bucket/a/key", reader) == "AccessDenied"
    assert service.expect_denied("GET", "/bucket/a/key", STRANGER) == "AccessDenied"
    policy = make_policy("s3:GetObject", "arn:aws:s3:::bucket/*", Principal={"AWS": STRANGER})
    record = service.expect_allowed("PUT", "/bucket?policy=", body=json.dumps(policy).encode()).record
    assert service.expect_allowed("GET", "/bucket/a/key", STRANGER, record=record)
    assert service.expect_denied("DELETE", "/bucket/a/key", STRANGER, record=record) == "AccessDenied"


def test_a_policy_can_deny_what_others_allow(service):
    """By the condition keys of Amazon S3. Those that requests do not have here are refused: they would not deny."""

    def put(condition):
        body = make_policy("s3:*", "arn:aws:s3:::bucket/*", "Deny", Principal="*", Condition=condition)
        return service.authorize("PUT", "/bucket?policy=", body=json.dumps(body).encode())

    verdict = put({"StringNotEquals": {"s3:x-amz-server-side-encryption": "aws:kms"}})
    assert service.expect_denied("PUT", "/bucket/key", record=verdict.record) == "AccessDenied"
    headers = {"x-amz-server-side-encryption": "aws:kms"}
    assert service.expect_allowed("PUT", "/bucket/key", headers=headers, record=verdict.record)
    assert put({"StringEquals": {"s3:ExistingObjectTag/secret": "yes"}}).code == "MalformedPolicy"


def test_policies_refer_to_principals_by_unique_id_and_not_by_name(service):
    """They are shown with ARNs, and stored with unique ids."""
    service.create_user("reader")
    arn = f"arn:aws:iam::{OWNER}:user/reader"
    policy = json.dumps(make_policy("s3:GetObject", "arn:aws:s3:::bucket/*", Principal={"AWS": arn}))
    record = service.expect_allowed("PUT", "/bucket?policy=", body=policy.encode()).record
    assert service.expect_allowed("GET", "/bucket?policy=", record=record).content == policy
    stranger = policy.replace("reader", "nobody").encode()
    assert service.expect_denied("PUT", "/bucket?policy=", body=stranger) == "MalformedPolicy"


def test_the_storage_service_cannot_change_a_policy_itself(service):
    """The customer signs the digest of what changes a record."""
    policy = json.dumps(make_policy("s3:*", "arn:aws:s3:::bucket/*", Principal="*")).encode()
    unsigned = {"x-amz-content-sha256": "UNSIGNED-PAYLOAD"}
    other = {"x-amz-content-sha256": sha256(b"other").hexdigest()}
    for headers in (unsigned, other):
        verdict = authorize_with_payload_hash(service, policy, headers)
        assert verdict.code in ("XAmzContentSHA256Mismatch", "SignatureDoesNotMatch")


def test_a_client_that_does_not_sign_a_setting_is_told_what_to_do(service):
    verdict = authorize_with_payload_hash(service, b"{}", {"x-amz-content-sha256": "UNSIGNED-PAYLOAD"})
    assert "If your client sends UNSIGNED-PAYLOAD, use another" in verdict.message


def test_the_storage_service_cannot_move_a_new_bucket(service):
    """A body that asks for nothing else than the signature needs none of its own, as some clients send it."""
    unsigned = {"x-amz-content-sha256": "UNSIGNED-PAYLOAD"}
    bodies = [
        encode_document("CreateBucketConfiguration", {"LocationConstraint": one}) for one in (REGION, "eu-west-1")
    ]
    here, elsewhere = (authorize_with_payload_hash(service, body, unsigned, "/new", "") for body in bodies)
    assert here.content == REGION
    assert elsewhere.code == "XAmzContentSHA256Mismatch"


def authorize_with_payload_hash(service, body, headers, path="/bucket", query="policy="):
    """Return the verdict on a request to change the policy, with another digest of its body in the signature."""

    class Other(S3SigV4Auth):
        def payload(self, _):
            return headers["x-amz-content-sha256"]

    request = AWSRequest(method="PUT", url=f"http://localhost{path}?{query}", data=body)
    Other(service.callers[OWNER], "s3", REGION).add_auth(request)
    given = {name.lower(): str(value) for name, value in request.headers.items()} | {"host": "localhost"}
    asked = StorageRequest(
        method="PUT",
        path=path.encode(),
        query=query.encode(),
        headers=given,
        domain="localhost",
        source="",
        secure=True,
        record=service.record if path == "/bucket" else b"",
        body=body,
    )
    return service.authorizer.authorize(asked, STORAGE, PROOF_KEYS, service.now)


def test_a_bucket_record_cannot_be_swapped_or_altered(service):
    """Neither the storage service nor the object store can swap or change one."""
    assert service.expect_denied("GET", "/other/key") == "InternalError"
    assert service.expect_denied("GET", "/bucket/key", record=service.record[:-1] + b"x") == "InternalError"
    assert service.expect_denied("GET", "/bucket/key", record=b"") == "NoSuchBucket"


def test_a_bucket_name_has_one_owner(service):
    """Whoever comes first."""
    assert service.expect_allowed("PUT", "/bucket").record == b""
    assert service.expect_denied("PUT", "/bucket", STRANGER) == "BucketAlreadyExists"


def test_a_new_bucket_is_authorized_for_the_region_where_it_is_created(service):
    """Clients of us-east-1 can make it elsewhere, unless a policy keeps them from that region."""
    body = encode_document("CreateBucketConfiguration", {"LocationConstraint": "eu-west-1"})
    made = service.expect_allowed("PUT", "/new", body=body, record=b"")
    assert (
        made.content
        == decrypt_bucket_record(made.record, "new", service.credentials.keys_and_settings.bucket_keys).region
        == "eu-west-1"
    )
    here = {"StringEquals": {"aws:RequestedRegion": REGION}}
    user = service.create_user("regional", make_policy("s3:CreateBucket", "*", Condition=here))
    assert service.expect_allowed("PUT", "/new", user, record=b"").content == REGION
    assert service.expect_denied("PUT", "/new", user, body=body, record=b"") == "AccessDenied"


def test_tags_of_a_new_bucket_need_their_own_permission(service):
    body = encode_document("CreateBucketConfiguration", {"Tags": {"Tag": {"Key": "team", "Value": "red"}}})
    user = service.create_user("maker", make_policy("s3:CreateBucket", "*"))
    assert service.expect_denied("PUT", "/new", user, body=body, record=b"") == "AccessDenied"
    both = service.create_user("tagger", make_policy(["s3:CreateBucket", "s3:PutBucketTagging"], "*"))
    assert service.expect_allowed("PUT", "/new", both, body=body, record=b"").record


def test_a_version_needs_the_permission_of_its_object(service):
    """If it has none of its own: a denial holds for all versions."""
    denied = make_policy("s3:PutObjectRetention", "*", "Deny")
    keeper = service.create_user("keeper", make_policy("*", "*"), denied)
    assert service.expect_allowed("GET", "/bucket/a/key?retention=&versionId=7", keeper)
    for target in ("/bucket/a/key?retention=", "/bucket/a/key?retention=&versionId=7"):
        assert service.expect_denied("PUT", target, keeper) == "AccessDenied"


def test_a_compromised_storage_service_cannot_choose_what_is_authorized(service):
    """Only a request to delete many names its objects elsewhere than in the path."""
    reader = service.create_user("reader", make_policy("s3:GetObject", "arn:aws:s3:::bucket/a/*"))
    found = {"deleted": (("a/key", ""),), "data_keys": (DATA_KEY,)}
    assert service.expect_denied("GET", "/bucket/b", reader, **found) == "AccessDenied"


@pytest.mark.parametrize("header", ["x-amz-expected-bucket-owner", "x-amz-source-expected-bucket-owner"])
def test_the_expected_bucket_owner_is_checked(service, header):
    """Somebody else could have made one of this name, to read what is stored there."""

    def copied(owner):
        headers = {"x-amz-copy-source": "bucket/old", header: owner}
        return service.authorize(
            "PUT", "/bucket/key", headers=headers, source_record=service.record, data_keys=(DATA_KEY,) * 2
        )

    assert isinstance(copied(OWNER), S3AuthorizationSuccess)
    assert copied(STRANGER).code == "AccessDenied"


def test_a_body_may_still_arrive_after_its_request_has_expired(service):
    """Its chunks are verified, and nothing is granted with them."""
    hour = 3_600_000
    assert service.expect_denied("PUT", "/bucket/a/key", late=hour) == "RequestTimeTooSkewed"
    assert not service.expect_allowed("PUT", "/bucket/a/key", late=hour, signed_chunk=b"x").key_requests
    assert not service.expect_allowed("DELETE", "/bucket?policy=", late=hour, signed_chunk=b"x").record
    assert service.expect_denied("PUT", "/bucket/a/key", late=25 * hour, signed_chunk=b"x") == "RequestTimeTooSkewed"


def test_delete_objects_needs_permission_for_each_object(service):
    """And another one for versions."""
    deleter = service.create_user("deleter", make_policy("s3:DeleteObject", "arn:aws:s3:::bucket/a/*"))
    assert service.expect_allowed("POST", "/bucket?delete=", deleter, deleted=(("a/1", ""), ("a/2", "")))
    assert service.expect_allowed("POST", "/bucket?delete=", deleter, deleted=(("a/1", ""), ("b", ""))).content == "1"
    assert service.expect_denied("POST", "/bucket?delete=", deleter, deleted=(("a/1", "7"),)) == "AccessDenied"


def test_a_request_that_fails_unexpectedly_affects_no_other(service, monkeypatch):
    """The channel to the storage service would end with an unhandled error."""
    monkeypatch.setattr(service.credentials, "find", lambda *_: 1 // 0)
    assert service.expect_denied("GET", "/bucket/key") == "InternalError"
    monkeypatch.undo()
    assert service.expect_allowed("GET", "/bucket/key")


def make_policies_denying(condition, action="s3:*"):
    """Return policies that allow all but what the condition denies."""
    return make_policy("*", "*"), make_policy(action, "*", "Deny", Condition=condition)


def test_the_source_of_a_copy_is_authorized_with_its_own_conditions(service):
    """Its owner and its version, not those of the copy; nor with what the request says of the copy."""
    theirs = service.expect_allowed("PUT", "/theirs", STRANGER, record=b"").record
    shared = make_policy("s3:*", "arn:aws:s3:::theirs/*", Principal={"AWS": OWNER})
    theirs = service.expect_allowed(
        "PUT", "/theirs?policy=", STRANGER, record=theirs, body=json.dumps(shared).encode()
    ).record

    def copied(user, source="bucket/secret", **headers):
        found = {"record": theirs, "source_record": service.record, "data_keys": (DATA_KEY,) * 2}
        return service.authorize("PUT", "/theirs/x", user, headers={"x-amz-copy-source": source} | headers, **found)

    in_theirs = {"Condition": {"StringEquals": {"aws:ResourceAccount": STRANGER}}}
    assert (
        copied(service.create_user("partner", make_policy("s3:*", "*", **in_theirs), make_policy("kms:*", "*"))).code
        == "AccessDenied"
    )
    keeper = service.create_user("keeper", *make_policies_denying({"StringEquals": {"s3:VersionId": "7"}}))
    assert isinstance(copied(keeper, "bucket/secret?versionId=8"), S3AuthorizationSuccess)
    assert copied(keeper, "bucket/secret?versionId=7").code == "AccessDenied"
    encrypted = {"Condition": {"StringEquals": {"s3:x-amz-server-side-encryption": "aws:kms"}}}
    writer = service.create_user(
        "writer", make_policy("s3:GetObject", "*", **encrypted), make_policy("s3:PutObject", "*")
    )
    assert copied(writer, **{"x-amz-server-side-encryption": "aws:kms"}).code == "AccessDenied"


def test_each_deleted_version_is_authorized_with_its_own_conditions(service):
    """As if it were deleted alone."""
    user = service.create_user("keeper", *make_policies_denying({"StringEquals": {"s3:VersionId": "7"}}))
    assert service.expect_allowed("POST", "/bucket?delete=", user, deleted=(("a", "8"), ("a", "")))
    assert service.expect_allowed("POST", "/bucket?delete=", user, deleted=(("a", "8"), ("a", "7"))).content == "1"


def test_bypassing_retention_in_delete_objects_needs_permission_for_each_object(service):
    """As for a single one."""
    headers = {"x-amz-bypass-governance-retention": "true"}
    deleted = {"deleted": (("a/1", "7"), ("b", "7")), "headers": headers}
    bypass = "s3:BypassGovernanceRetention"
    some = service.create_user("some", make_policy("s3:Delete*", "*"), make_policy(bypass, "arn:aws:s3:::bucket/a/*"))
    assert service.expect_allowed("POST", "/bucket?delete=", some, **deleted).content == "1"
    assert service.expect_allowed(
        "POST", "/bucket?delete=", service.create_user("all", make_policy("s3:*", "*")), **deleted
    )


@pytest.mark.parametrize(
    "limit",
    [
        {"Condition": {"StringEquals": {"s3:ExistingObjectTag/secret": "yes"}}},
        {"Condition": {"StringEquals": {"s3:RequestObjectTag/secret": "yes", "aws:PrincipalAccount": OWNER}}},
        {"Condition": {"StringEquals": {"aws:username": "${s3:ExistingObjectTag/owner}"}}},
        {"Resource": "arn:aws:s3:::bucket/${s3:ExistingObjectTag/owner}/*"},
    ],
)
def test_an_unsupported_condition_key_fails_closed(service, limit):
    """A denial by a condition key that requests do not have holds, and a permission does not."""
    denied = service.create_user("denied", make_policy("*", "*"), make_policy("s3:GetObject", "*", "Deny", **limit))
    assert service.expect_denied("GET", "/bucket/a", denied) == "AccessDenied"
    assert service.expect_allowed("PUT", "/bucket/a", denied)
    assert (
        service.expect_denied("GET", "/bucket/a", service.create_user("allowed", make_policy("s3:*", "*", **limit)))
        == "AccessDenied"
    )


def test_a_deny_with_an_unsupported_condition_key_keeps_its_other_conditions(service):
    """It is no denial for everybody and everything."""
    condition = {"StringEquals": {"s3:ExistingObjectTag/secret": "yes"}, "StringLike": {"aws:userid": "nobody"}}
    assert service.expect_allowed("GET", "/bucket/a", service.create_user("reader", *make_policies_denying(condition)))
    other = {"StringEquals": {"dynamodb:Attributes": "secret", "kms:KeySpec": "RSA_2048"}}
    assert service.expect_allowed("GET", "/bucket/a", service.create_user("other", *make_policies_denying(other, "*")))


def make_record_with_deny_policy(service, *statements):
    """Return the record of the bucket with a policy that denies everybody what one of these statements matches."""
    common = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::bucket/*"}
    body = {"Version": "2012-10-17", "Statement": [common | {"Condition": one} for one in statements]}
    return service.expect_allowed("PUT", "/bucket?policy=", body=json.dumps(body).encode()).record


ENCRYPTION_CONDITION_KEY = "s3:x-amz-server-side-encryption"
UPLOAD_PART_TARGET = "/bucket/a/key?partNumber=1&uploadId=x"


@pytest.mark.parametrize("encryption", ["aws:kms", "AES256"])
def test_parts_inherit_the_encryption_of_their_upload(service, encryption):
    """Policies that demand a header refuse uploads without it, and not their parts, which cannot carry it."""
    record = make_record_with_deny_policy(
        service,
        {"Null": {ENCRYPTION_CONDITION_KEY: "true"}},
        {"StringNotEquals": {ENCRYPTION_CONDITION_KEY: encryption}},
    )
    assert service.expect_denied("POST", "/bucket/a/key?uploads=", record=record) == "AccessDenied"
    headers = {"x-amz-server-side-encryption": encryption}
    assert service.expect_allowed("POST", "/bucket/a/key?uploads=", headers=headers, record=record)
    assert service.expect_allowed("PUT", UPLOAD_PART_TARGET, record=record, data_keys=(DATA_KEY,))
    assert service.expect_allowed("POST", "/bucket/a/key?uploadId=x", record=record, data_keys=(DATA_KEY,))


def test_aes256_with_the_arn_of_a_key_is_authorized_as_a_request_for_that_key(service):
    """Terraform sends both. A policy that requires the default key must not let another one pass."""
    key_header, key = "x-amz-server-side-encryption-aws-kms-key-id", DATA_KEY.key_arn
    headers = {"x-amz-server-side-encryption": "AES256", key_header: key}
    only_kms, only_default = (
        make_record_with_deny_policy(service, {"StringNotEquals": {ENCRYPTION_CONDITION_KEY: encryption}})
        for encryption in ("aws:kms", "AES256")
    )
    (generate,) = service.expect_allowed("PUT", "/bucket/key", headers=headers, record=only_kms).key_requests
    assert json.loads(generate.body)["KeyId"] == key
    assert service.expect_denied("PUT", "/bucket/key", headers=headers, record=only_default) == "AccessDenied"
    by_alias = {**headers, key_header: "alias/mine"}
    assert service.expect_denied("PUT", "/bucket/key", headers=by_alias, record=only_kms) == "InvalidArgument"


def test_parts_have_the_access_control_list_of_their_upload(service):
    """Buckets that others write to often demand one, together with encryption."""
    acl = {"StringNotEquals": {"s3:x-amz-acl": "bucket-owner-full-control"}}
    record = make_record_with_deny_policy(service, acl, {"StringNotEquals": {ENCRYPTION_CONDITION_KEY: "aws:kms"}})
    assert service.expect_denied("POST", "/bucket/a/key?uploads=", record=record) == "AccessDenied"
    assert service.expect_allowed("PUT", UPLOAD_PART_TARGET, record=record, data_keys=(DATA_KEY,))
    record = make_record_with_deny_policy(service, acl, {"Null": {"s3:x-amz-acl": "false"}})
    assert service.expect_denied("PUT", UPLOAD_PART_TARGET, record=record, data_keys=(DATA_KEY,)) == "AccessDenied"


def test_parts_must_use_the_kms_key_that_a_policy_requires(service):
    """Whoever began the upload."""
    for key, verdict in ((DATA_KEY.key_arn, S3AuthorizationSuccess), (f"{DATA_KEY.key_arn[:-1]}0", RequestFailure)):
        record = make_record_with_deny_policy(
            service, {"StringNotEquals": {f"{ENCRYPTION_CONDITION_KEY}-aws-kms-key-id": key}}
        )
        assert isinstance(service.authorize("PUT", UPLOAD_PART_TARGET, record=record, data_keys=(DATA_KEY,)), verdict)


def test_policies_may_demand_tls(service):
    """By its oldest version that the service accepts."""
    for version, verdict in (("1.2", S3AuthorizationSuccess), ("1.3", RequestFailure)):
        record = make_record_with_deny_policy(service, {"NumericLessThan": {"s3:TlsVersion": version}})
        assert isinstance(service.authorize("PUT", "/bucket/a", record=record), verdict)


def test_a_denial_gives_its_reason_to_users_of_the_owning_account(service):
    """As Amazon S3 does."""
    why = "because no identity-based policy allows the s3:GetObject action"
    user = service.create_user("nobody")
    message = (
        f'User: arn:aws:iam::{OWNER}:user/nobody is not authorized to perform: s3:GetObject on resource: "{ARN}" {why}'
    )
    assert service.authorize("GET", "/bucket/a/key", user).message == message
    assert service.authorize("GET", "/bucket/a/key", STRANGER).message == "Access Denied"


def test_the_expected_owner_may_be_in_the_url(service):
    """Where it limits whoever uses the URL."""
    assert service.expect_denied("GET", f"/bucket/a?x-amz-expected-bucket-owner={STRANGER}") == "AccessDenied"
    assert service.expect_allowed("GET", f"/bucket/a?x-amz-expected-bucket-owner={OWNER}")


@pytest.mark.parametrize(
    ("resource", "is_accepted"),
    [
        ("*", True),
        ("arn:aws:s3:::*", True),
        ("arn:aws:s3:::buck*", True),
        ("arn:aws:s3:::bucket/a/*", True),
        ("arn:aws:s3:::bucket", True),
        ("arn:aws:s3:::bucket-2/*", False),
        ("arn:aws:s3:::other/*", False),
    ],
)
def test_the_resources_of_a_bucket_policy_must_match_its_bucket(service, resource, is_accepted):
    """A wildcard may cover others too, for which it means nothing."""
    body = json.dumps(make_policy("s3:*", resource, "Deny", Principal="*")).encode()
    verdict = service.authorize("PUT", "/bucket?policy=", body=body)
    assert isinstance(verdict, S3AuthorizationSuccess if is_accepted else RequestFailure)
    if is_accepted and resource != "arn:aws:s3:::bucket":
        assert service.expect_denied("GET", "/bucket/a/1", record=verdict.record) == "AccessDenied"


def test_a_chunk_that_another_key_signed_is_refused(service, monkeypatch):
    sign_chunk = service.make_signed_chunk
    monkeypatch.setattr(service, "make_signed_chunk", lambda _, *chunk: sign_chunk(service.callers[STRANGER], *chunk))
    assert service.expect_denied("PUT", "/bucket/a/key", signed_chunk=b"content") == "SignatureDoesNotMatch"


def test_a_signature_for_another_served_region_is_refused(service):
    assert service.expect_denied("GET", "/bucket/a/key", region="eu-west-1") == "AuthorizationHeaderMalformed"


def test_an_invented_session_token_is_refused(service):
    invented = Credentials("ASIA" + "A" * 16, "secret", "token")
    assert service.expect_denied("GET", "/bucket/a/key", invented) == "InvalidToken"


def test_a_malformed_access_key_id_is_refused(service):
    assert service.expect_denied("GET", "/bucket/a/key", Credentials("?", "secret")) == "InvalidAccessKeyId"


def test_a_bucket_policy_cannot_name_everything_but_its_bucket(service):
    statement = {
        "Effect": "Allow",
        "Principal": {"AWS": OWNER},
        "Action": "s3:*",
        "NotResource": "arn:aws:s3:::bucket/*",
    }
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]}).encode()
    assert service.expect_denied("PUT", "/bucket?policy=", body=policy) == "MalformedPolicy"


def test_a_storage_service_that_skips_denied_objects_learns_their_positions(service):
    deleter = service.create_user("deleter", make_policy("s3:DeleteObject", "arn:aws:s3:::bucket/a/*"))
    request = ("POST", "/bucket?delete=", deleter)
    listed = (("b", ""), ("a/1", ""), ("a/1", "7"), ("b", ""))
    assert service.expect_allowed(*request, deleted=listed).content == "0 2 3"
    assert service.expect_denied(*request, deleted=listed[2:]) == "AccessDenied"
    single = ("DELETE", "/bucket/b", deleter)
    assert service.expect_denied(*single, deleted=listed) == "AccessDenied"
