"""The way of a request through the front end."""

import asyncio
import json
from base64 import b64encode
from hashlib import sha256
from typing import Any

import boto3
import pytest
from botocore.exceptions import ClientError
from msgspec import structs

from keystead.core.keys.record import (
    ALIASES_ATTACHMENT,
    POLICY_ATTACHMENT,
    AliasChange,
    KeyRecord,
    KeyTokenChange,
    KeyTransaction,
)
from keystead.core.protocols.module_session.work import (
    NOT_READY_ERROR_CODE,
    OUTDATED_RECORDS_ERROR_CODE,
    WorkItem,
    WorkItemResult,
)
from keystead.core.tokens.ciphertext_blob import CiphertextBlob
from keystead.errors import (
    ConflictError,
    FencedError,
    PeerUnavailable,
    QuotaExceeded,
    RecordError,
    RepositoryUnavailable,
    ServiceError,
)
from keystead.identifiers import AccountId, AliasName, KeyId, Region
from keystead.key_requests.execution import MAX_WAITING_REQUESTS_PER_ACCOUNT
from tests.simulators.front_end import join_headers
from tests.simulators.http_server import run_http_server
from tests.simulators.loop import simulate
from tests.unit.services.frontend.fakes import (
    ACCOUNT,
    CONTENT_TYPE,
    DOMAIN_KEY,
    KEY,
    PROOF,
    REGION,
    FrontEnd,
    make_failure,
    make_key_update,
    make_new_key,
    make_proof,
    make_success,
    run_with_front_end,
)

ENCRYPT = json.dumps({"KeyId": KEY, "Plaintext": "aGVsbG8="}).encode()
DESCRIBE = json.dumps({"KeyId": KEY}).encode()
ALIAS_REQUEST_BODY = json.dumps({"KeyId": "alias/payroll"}).encode()
OTHER_KEY = KeyId("22222222-2222-4222-8222-222222222222")
STRANGER = AccountId("444455556666")
ALICE = f"arn:aws:iam::{ACCOUNT}:user/alice"
ALIAS = AliasName("alias/payroll")


def make_decrypt_body(version: int) -> bytes:
    """Return the body of a request to decrypt or re-encrypt what this version of the key encrypted."""
    blob = CiphertextBlob(key_id=KEY, version=version, nonce=bytes(16), sealed=bytes(64)).encode()
    return json.dumps({"CiphertextBlob": b64encode(blob).decode(), "DestinationKeyId": KEY}).encode()


def test_request_and_response_bodies_pass_through_unchanged() -> None:
    """Request and response bodies pass unchanged; the record carries only the newest token."""

    async def script(front_end: FrontEnd) -> None:
        front_end.modules.answer = lambda item: make_success(item, b'{"CiphertextBlob":"AQ=="}')
        answer = await front_end.call("Encrypt", ENCRYPT + b" ")
        assert (answer.status, answer.body) == (200, b'{"CiphertextBlob":"AQ=="}')
        record = KeyRecord(b"head 0", {3: b"token 3"}, {POLICY_ATTACHMENT: b"policy"})
        assert front_end.modules.asked == [WorkItem(PROOF, ENCRYPT + b" ", (record,))]
        assert front_end.modules.vouchers == [b"voucher"]

    run_with_front_end(script)


def test_a_response_has_the_headers_that_clients_expect() -> None:
    """Content type and no caching, with an error too."""

    async def script(front_end: FrontEnd) -> None:
        for body in (ENCRYPT, b"no JSON"):
            answer = await front_end.call("Encrypt", body)
            assert answer.headers["Content-Type"] == CONTENT_TYPE
            assert answer.headers["Cache-Control"] == "no-cache, no-store, must-revalidate, private"
            assert (answer.headers["Expires"], answer.headers["Pragma"]) == ("0", "no-cache")

    run_with_front_end(script)


def test_an_authentic_request_has_the_id_of_its_proof() -> None:
    """By which it is found in the audit trails, whatever became of it; any other has a random one of its own."""

    async def script(front_end: FrontEnd) -> None:
        answers = [await front_end.call("Encrypt", body) for body in (ENCRYPT, b"no JSON")]
        front_end.modules.answer = lambda item: make_failure(item, "DisabledException")
        answers.append(await front_end.call("Encrypt", ENCRYPT))
        assert {answer.headers["x-amzn-RequestId"] for answer in answers} == {"00000000-0000-0000-0000-000000000000"}
        front_end.authentication.error = ServiceError("InvalidSignatureException")
        refused = [(await front_end.call("Encrypt", ENCRYPT)).headers["x-amzn-RequestId"] for _ in range(2)]
        assert len({bytes(16).hex(), *refused}) == 3

    run_with_front_end(script)


def test_the_authentication_service_gets_the_request_as_received() -> None:
    """Headers, digest of the body, source and transport."""

    async def script(front_end: FrontEnd) -> None:
        await front_end.call("Encrypt", ENCRYPT)
        (request,) = front_end.authentication.asked
        assert (request.query, request.names) == (b"", b"x-amz-target;content-type")
        assert request.values == (b"TrentService.Encrypt", CONTENT_TYPE.encode())
        assert request.body_digest == sha256(ENCRYPT).digest()
        assert (request.source, request.secure) == ("192.0.2.7", True)

    run_with_front_end(script)


def test_principals_in_a_policy_are_looked_up_before_a_module_is_called() -> None:
    """With the same signed request; the proof that says who exists is the one that counts."""
    policy = json.dumps({"Statement": {"Principal": {"AWS": [STRANGER, ACCOUNT]}}})

    async def script(front_end: FrontEnd) -> None:
        answer = await front_end.call("CreateKey", json.dumps({"Policy": policy}).encode())
        first, second = front_end.authentication.asked
        assert (first.named_principals, second) == ((), structs.replace(first, named_principals=(ACCOUNT, STRANGER)))
        assert [item.proof for item in front_end.modules.asked] == [make_proof(existing_principals={})]
        assert answer.headers["x-amzn-RequestId"] == "00010203-0405-0607-0809-0a0b0c0d0e0f"
        await front_end.call("CreateKey")
        assert len(front_end.authentication.asked) == 3

    run_with_front_end(script)


def test_unique_ids_in_a_response_are_resolved_to_arns() -> None:
    """The response has ARNs, except for deleted principals; a response without unique ids passes unchanged.

    So it is whether the key's record is at hand or not.
    """
    alice, gone, condition = (
        "AIDAEXAMPLEEXAMPLE1",
        "AIDAEXAMPLEEXAMPLE2",
        {"StringLike": {"aws:userid": "AROAEXAMPLEEXAMPLE:*"}},
    )

    def kept(*principals: str) -> str:
        return json.dumps({"Statement": {"Principal": {"AWS": principals}, "Condition": condition}})

    async def script(front_end: FrontEnd) -> None:
        front_end.authentication.existing = {ALICE: alice}
        front_end.modules.answer = lambda item: make_success(item, json.dumps({"Policy": kept(alice, gone)}).encode())
        for _ in range(2):
            answer = await front_end.call("GetKeyPolicy", DESCRIBE)
            assert json.loads(answer.body) == {"Policy": kept(ALICE, gone)}
            assert front_end.authentication.asked[-1].named_principals == (alice, gone)
        front_end.modules.answer = lambda item: make_success(item, b'{ "Policy": "{}" }')
        assert (await front_end.call("GetKeyPolicy", DESCRIBE)).body == b'{ "Policy": "{}" }'
        assert len(front_end.authentication.asked) == 5

    run_with_front_end(script)


NON_KMS_REQUESTS: dict[str, tuple[dict[str, Any], str]] = {
    "an operation that no model has": ({"operation": "Frobnicate"}, "UnknownOperationException"),
    "a target of another service": (
        {"operation": "", "headers": {"X-Amz-Target": "DynamoDB.GetItem", "Content-Type": CONTENT_TYPE}},
        "UnknownOperationException",
    ),
    "an operation of AWS KMS under our own prefix": (
        {"operation": "", "headers": {"X-Amz-Target": "Keystead.ListKeys", "Content-Type": CONTENT_TYPE}},
        "UnknownOperationException",
    ),
    "an operation of ours under the prefix of AWS KMS": ({"operation": "ShredKey"}, "UnknownOperationException"),
    "our own under both prefixes": ({"operation": "Keystead.ShredKey"}, "UnknownOperationException"),
    "no target": ({"operation": "", "headers": {"Content-Type": CONTENT_TYPE}}, "UnknownOperationException"),
    "a target that is no text": (
        {"operation": "", "headers": {"X-Amz-Target": "TrentService.\u00e9", "Content-Type": CONTENT_TYPE}},
        "UnknownOperationException",
    ),
    "another method": ({"operation": "Encrypt", "method": "GET"}, "UnknownOperationException"),
    "another method where health is told": (
        {"operation": "", "path": "/healthz", "headers": {"Content-Type": CONTENT_TYPE}},
        "UnknownOperationException",
    ),
    "another path without a target": (
        {"operation": "", "method": "GET", "path": "/health", "headers": {}},
        "UnknownOperationException",
    ),
    "another path": ({"operation": "Encrypt", "path": "/keys"}, "UnknownOperationException"),
    "another content type": (
        {"operation": "", "headers": {"X-Amz-Target": "TrentService.Encrypt", "Content-Type": "text/plain"}},
        "SerializationException",
    ),
    "no content type": (
        {"operation": "", "headers": {"X-Amz-Target": "TrentService.Encrypt"}},
        "SerializationException",
    ),
}


@pytest.mark.parametrize(("request_", "code"), NON_KMS_REQUESTS.values(), ids=NON_KMS_REQUESTS.keys())
def test_a_non_kms_request_is_rejected_before_authentication(request_: dict[str, Any], code: str) -> None:
    """The service's own error, and neither authentication nor a module is asked."""

    async def script(front_end: FrontEnd) -> None:
        answer = await front_end.call(**request_)
        assert answer.error[:2] == (400, code)
        assert front_end.authentication.asked == []
        assert front_end.modules.asked == []

    run_with_front_end(script)


def test_a_content_type_may_have_parameters_and_capitals() -> None:
    """RFC 9110 says that it is the same type."""

    async def script(front_end: FrontEnd) -> None:
        content_type = "Application/X-AMZ-JSON-1.1; charset=utf-8"
        headers = {"X-Amz-Target": "TrentService.Encrypt", "Content-Type": content_type}
        assert (await front_end.call("", ENCRYPT, headers=headers)).status == 200

    run_with_front_end(script)


INVALID_REQUESTS: dict[str, tuple[str, bytes, str]] = {
    "no JSON": ("Encrypt", b"{", "SerializationException"),
    "a constraint of the model": ("Encrypt", b"{}", "ValidationException"),
    "a key that is not there": ("DescribeKey", DESCRIBE.replace(b"1", b"2"), "NotFoundException"),
    "an alias that is not there": ("DescribeKey", ALIAS_REQUEST_BODY, "NotFoundException"),
    "text that can be no key": ("DescribeKey", b'{"KeyId":"key"}', "NotFoundException"),
    "a marker of our own making": ("ListKeys", b'{"Marker":"x"}', "InvalidMarkerException"),
}


@pytest.mark.parametrize(("operation", "body", "code"), INVALID_REQUESTS.values(), ids=INVALID_REQUESTS.keys())
def test_an_invalid_request_is_rejected_without_a_module(operation: str, body: bytes, code: str) -> None:
    """An authentic request that is wrong, or about a key that is not there."""

    async def script(front_end: FrontEnd) -> None:
        assert (await front_end.call(operation, body)).error[:2] == (400, code)
        assert len(front_end.authentication.asked) == 1
        assert front_end.modules.asked == []

    run_with_front_end(script)


@pytest.mark.parametrize("operation", ["DescribeKey", "DisableKey"])
def test_a_key_arn_with_the_wrong_account_is_treated_as_a_missing_key(operation: str) -> None:
    """Named by ARN, or by id of who is of that account, and whether it was just used or not. No module sees it."""
    arn = f"arn:aws:kms:{REGION}:{STRANGER}:key/"

    async def answer(front_end: FrontEnd, name: str) -> tuple[int, str, str | None]:
        return (await front_end.call(operation, json.dumps({"KeyId": name}).encode())).error

    async def script(front_end: FrontEnd) -> None:
        own = front_end.authentication.authenticated
        stranger = structs.replace(own, account=STRANGER, proof=make_proof(account=STRANGER))
        for _ in ("not used", "just used"):
            front_end.modules.asked.clear()
            for key in (KEY, OTHER_KEY):
                assert (await answer(front_end, f"{arn}{key}"))[1] == "AccessDeniedException"
                front_end.authentication.authenticated = stranger
                missing = (400, "NotFoundException", f"Key '{arn}{key}' does not exist")
                assert await answer(front_end, key) == missing
                front_end.authentication.authenticated = own
            assert front_end.modules.asked == []
            await front_end.call("Encrypt", ENCRYPT)
            await front_end.call("Decrypt", make_decrypt_body(3))

    run_with_front_end(script)


def test_a_key_of_another_account_is_used_by_its_arn_and_by_a_ciphertext() -> None:
    """Whether he may is for its policy to say, which a module reads."""

    async def script(front_end: FrontEnd) -> None:
        front_end.authentication.authenticated = structs.replace(
            front_end.authentication.authenticated, account=STRANGER
        )
        arn = f"arn:aws:kms:{REGION}:{ACCOUNT}:key/{KEY}"
        for _ in ("read", "kept"):
            assert (await front_end.call("Decrypt", make_decrypt_body(3))).status == 200
            assert (await front_end.call("DescribeKey", json.dumps({"KeyId": arn}).encode())).status == 200
        assert [item.keys[0].head for item in front_end.modules.asked] == [b"head 0"] * 4
        assert front_end.repository.reads <= 2  # of four

    run_with_front_end(script)


def test_an_unauthenticated_caller_learns_nothing_about_keys() -> None:
    """The denial comes before the body is read."""

    async def script(front_end: FrontEnd) -> None:
        front_end.authentication.error = ServiceError("InvalidSignatureException", "does not match")
        answer = await front_end.call("Encrypt", b"{")
        assert answer.error == (400, "InvalidSignatureException", "does not match")
        assert front_end.repository.reads == 0

    run_with_front_end(script)


def test_a_module_error_is_returned_to_the_client() -> None:
    """With its status; without a message the answer has none."""

    async def script(front_end: FrontEnd) -> None:
        front_end.modules.answer = lambda item: make_failure(item, "DisabledException", "is disabled")
        assert (await front_end.call("Encrypt", ENCRYPT)).error == (400, "DisabledException", "is disabled")
        front_end.modules.answer = lambda item: make_failure(item, "InvalidCiphertextException")
        assert (await front_end.call("Encrypt", ENCRYPT)).error == (400, "InvalidCiphertextException", None)
        front_end.modules.answer = lambda item: make_failure(item, "AccessDeniedException")
        assert (await front_end.call("GetKeyPolicy", DESCRIBE)).error == (400, "AccessDeniedException", None)

    run_with_front_end(script)


INTERNAL_FAILURES: dict[str, tuple[str, Exception, str]] = {
    "no authentication service": ("authentication", PeerUnavailable("s3cret"), "DependencyTimeoutException"),
    "no module": ("modules", PeerUnavailable("s3cret"), "DependencyTimeoutException"),
    "no repository": ("repository", RepositoryUnavailable("s3cret"), "KMSInternalException"),
    "a record that is none": ("repository", RecordError("s3cret"), "KMSInternalException"),
    "a fault of ours": ("modules", ZeroDivisionError("s3cret"), "KMSInternalException"),
}


@pytest.mark.parametrize(("where", "error", "code"), INTERNAL_FAILURES.values(), ids=INTERNAL_FAILURES.keys())
def test_internal_errors_reveal_no_details(where: str, error: Exception, code: str) -> None:
    """A server fault that clients retry; the operator learns the request's id and the kind of the failure."""

    def raising(_item: WorkItem) -> WorkItemResult:
        raise error

    async def script(front_end: FrontEnd) -> None:
        if where == "modules":
            await front_end.call("Encrypt", ENCRYPT)
            front_end.modules.answer = raising
        else:
            getattr(front_end, where).error = error
        answer = await front_end.call("Encrypt", ENCRYPT)
        assert answer.error[:2] == (500, code)
        assert b"s3cret" not in answer.body
        reported = [(answer.headers["x-amzn-RequestId"], type(error).__name__)]
        assert front_end.reported == (reported if code == "KMSInternalException" else [])

    run_with_front_end(script)


def test_a_region_without_known_modules_is_an_internal_error() -> None:
    """Authentication may know more regions than this front end."""

    async def script(front_end: FrontEnd) -> None:
        front_end.authentication.authenticated = structs.replace(
            front_end.authentication.authenticated, region=Region("us-east-1")
        )
        assert (await front_end.call("Encrypt", ENCRYPT)).error[:2] == (500, "DependencyTimeoutException")

    run_with_front_end(script)


def test_records_are_cached_for_a_second() -> None:
    """Within it the repository is asked once, later again; a change of another front end is then seen."""

    async def script(front_end: FrontEnd) -> None:
        await front_end.call("Encrypt", ENCRYPT)
        record = await front_end.repository.get_record(KEY)
        assert record is not None
        await front_end.repository.apply(KeyTransaction((make_key_update(record, b"head 1"),)))
        front_end.repository.reads = 0
        front_end.clock.time += 1_000
        await front_end.call("Encrypt", ENCRYPT)
        assert (front_end.repository.reads, front_end.modules.asked[-1].keys[0].head) == (0, b"head 0")
        front_end.clock.time += 1
        await front_end.call("Encrypt", ENCRYPT)
        assert (front_end.repository.reads, front_end.modules.asked[-1].keys[0].head) == (1, b"head 1")

    run_with_front_end(script)


@pytest.mark.parametrize(("operation", "keys"), [("Decrypt", 1), ("ReEncrypt", 2)])
def test_a_version_that_a_cached_record_lacks_is_looked_up(operation: str, keys: int) -> None:
    """Another front end may have rotated the key just now; what is nowhere costs one reading and one question."""

    async def script(front_end: FrontEnd) -> None:
        await front_end.call("Encrypt", ENCRYPT)
        record = await front_end.repository.get_record(KEY)
        assert record is not None
        rotated = structs.replace(
            make_key_update(record, b"head 1"), tokens=(KeyTokenChange(4, DOMAIN_KEY, b"token 4"),)
        )
        await front_end.repository.apply(KeyTransaction((rotated,)))
        for version, reads, tokens in ((3, 0, {3: b"token 3"}), (4, 1, {4: b"token 4"}), (5, 1, {})):
            front_end.repository.reads = 0
            front_end.modules.asked.clear()
            await front_end.call(operation, make_decrypt_body(version))
            assert [item.keys[0].tokens for item in front_end.modules.asked] == [tokens]
            assert front_end.repository.reads == reads * keys

    run_with_front_end(script)


def test_a_missing_key_is_not_cached() -> None:
    """A key or alias that another front end makes is found at once."""

    async def script(front_end: FrontEnd) -> None:
        assert (await front_end.call("DescribeKey", ALIAS_REQUEST_BODY)).status == 400
        await front_end.repository.apply(KeyTransaction((), (AliasChange(ACCOUNT, REGION, ALIAS, KEY, None),)))
        assert (await front_end.call("DescribeKey", ALIAS_REQUEST_BODY)).status == 200

    run_with_front_end(script)


def test_a_front_end_reads_its_own_writes() -> None:
    """After its change neither the record nor the alias from before is used, within the second or not."""

    async def script(front_end: FrontEnd) -> None:
        aliases = KeyTransaction((make_new_key(OTHER_KEY),), (AliasChange(ACCOUNT, REGION, ALIAS, KEY, None),))
        await front_end.repository.apply(aliases)
        await front_end.call("DescribeKey", ALIAS_REQUEST_BODY)
        move = KeyTransaction(
            (make_key_update(front_end.modules.asked[-1].keys[0], b"head 1"),),
            (AliasChange(ACCOUNT, REGION, ALIAS, OTHER_KEY, KEY),),
        )
        front_end.modules.answer = lambda item: make_success(item, b"", move)
        body = json.dumps({"AliasName": ALIAS, "TargetKeyId": OTHER_KEY}).encode()
        assert (await front_end.call("UpdateAlias", body)).status == 200
        front_end.modules.answer = lambda item: make_success(item, b"{}")
        await front_end.call("DescribeKey", DESCRIBE)
        assert front_end.modules.asked[-1].keys[0].head == b"head 1"
        await front_end.call("DescribeKey", ALIAS_REQUEST_BODY)
        assert front_end.modules.asked[-1].keys[0].head == b"head 0"

    run_with_front_end(script)


def test_a_change_is_durable_before_the_response() -> None:
    """The module's change is stored before the client is answered."""

    async def script(front_end: FrontEnd) -> None:
        front_end.modules.answer = lambda item: make_success(
            item, b"", KeyTransaction((make_key_update(item.keys[0], b"head 1"),))
        )
        assert (await front_end.call("DisableKey", DESCRIBE)).status == 200
        record = await front_end.repository.get_record(KEY)
        assert record is not None
        assert record.head == b"head 1"

    run_with_front_end(script)


def test_key_usage_is_recorded_before_the_response() -> None:
    """The outdated cached record is not used again."""

    async def script(front_end: FrontEnd) -> None:
        await front_end.call("Encrypt", ENCRYPT)
        front_end.modules.answer = lambda item: make_success(
            item, b"{}", KeyTransaction((make_key_update(item.keys[0], b"head 1"),))
        )
        assert (await front_end.call("Encrypt", ENCRYPT)).status == 200
        front_end.modules.answer = lambda item: make_success(item, b"{}")
        assert (await front_end.call("Encrypt", ENCRYPT)).status == 200
        assert [item.keys[0].head for item in front_end.modules.asked] == [b"head 0", b"head 0", b"head 1"]

    run_with_front_end(script)


@pytest.mark.parametrize("error", [ConflictError("late"), FencedError("fenced"), RepositoryUnavailable("full")])
def test_a_request_succeeds_if_key_usage_cannot_be_recorded(error: Exception) -> None:
    """The next use is noted."""

    async def script(front_end: FrontEnd) -> None:
        async def in_vain() -> None:
            raise error

        front_end.repository.before_write = in_vain
        front_end.modules.answer = lambda item: make_success(
            item, b"{}", KeyTransaction((make_key_update(item.keys[0], b"head 1"),))
        )
        assert (await front_end.call("Encrypt", ENCRYPT)).status == 200
        assert len(front_end.modules.asked) == (2 if isinstance(error, ConflictError | FencedError) else 1)
        record = await front_end.repository.get_record(KEY)
        assert record is not None
        assert record.head == b"head 0"

    run_with_front_end(script)


def test_a_change_that_loses_a_race_is_retried_on_the_new_record() -> None:
    """The module is shown the record as it is now, and asked the very same request again."""

    async def script(front_end: FrontEnd) -> None:
        async def another_first() -> None:
            front_end.repository.before_write = None
            record = await front_end.repository.get_record(KEY)
            assert record is not None
            await front_end.repository.apply(KeyTransaction((make_key_update(record, b"head 1"),)))

        front_end.repository.before_write = another_first
        front_end.modules.answer = lambda item: make_success(
            item, b"", KeyTransaction((make_key_update(item.keys[0], item.keys[0].head + b" and mine"),))
        )
        assert (await front_end.call("DisableKey", DESCRIBE)).status == 200
        record = await front_end.repository.get_record(KEY)
        assert record is not None
        assert record.head == b"head 1 and mine"
        first, second = front_end.modules.asked
        assert (first.body, first.proof) == (second.body, second.proof)

    run_with_front_end(script)


@pytest.mark.parametrize("error", [ConflictError("always"), FencedError("always")])
def test_a_change_that_loses_every_race_is_throttled(error: Exception) -> None:
    """There is an end to trying, and clients know to come later."""

    async def script(front_end: FrontEnd) -> None:
        async def in_vain() -> None:
            raise error

        front_end.repository.before_write = in_vain
        front_end.modules.answer = lambda item: make_success(
            item, b"", KeyTransaction((make_key_update(item.keys[0], b"head 1"),))
        )
        assert (await front_end.call("DisableKey", DESCRIBE)).error[:2] == (400, "ThrottlingException")
        assert len(front_end.modules.asked) == 8

    run_with_front_end(script)


def test_a_name_taken_concurrently_is_reported_as_already_existing() -> None:
    """CreateAlias learns from the repository that another one was first."""

    async def script(front_end: FrontEnd) -> None:
        await front_end.repository.apply(KeyTransaction((), (AliasChange(ACCOUNT, REGION, ALIAS, KEY, None),)))
        change = AliasChange(ACCOUNT, REGION, ALIAS, KEY, None)
        front_end.modules.answer = lambda item: make_success(item, b"", KeyTransaction((), (change,)))
        body = json.dumps({"AliasName": ALIAS, "TargetKeyId": KEY}).encode()
        answer = await front_end.call("CreateAlias", body)
        assert answer.error == (
            400,
            "AlreadyExistsException",
            f"An alias with the name arn:aws:kms:{REGION}:{ACCOUNT}:{ALIAS} already exists",
        )

    run_with_front_end(script)


def test_a_key_beyond_the_account_quota_is_not_created() -> None:
    """CreateKey learns it from the repository, which alone knows how many there are."""

    async def script(front_end: FrontEnd) -> None:
        front_end.repository.error = QuotaExceeded("no more")
        front_end.modules.answer = lambda item: make_success(
            item, b"{}", KeyTransaction((make_new_key(KeyId(f"mrk-{'0' * 32}")),))
        )
        answer = await front_end.call("CreateKey")
        message = "The request was rejected because a length constraint or quota was exceeded."
        assert answer.error == (400, "LimitExceededException", message)

    run_with_front_end(script)


def test_a_proof_that_makes_the_same_key_twice_fails_closed() -> None:
    """The second new key of the same id is not written and not confirmed."""

    async def script(front_end: FrontEnd) -> None:
        front_end.modules.answer = lambda item: make_success(item, b"{}", KeyTransaction((make_new_key(),)))
        assert (await front_end.call("CreateKey")).error[:2] == (500, "KMSInternalException")

    run_with_front_end(script)


@pytest.mark.parametrize(
    ("code", "status", "tried_again"), [("KMSInternalException", 500, 1), ("DisabledException", 400, 0)]
)
def test_an_error_that_a_stale_record_could_cause_is_retried_with_a_fresh_one(
    code: str, status: int, tried_again: int
) -> None:
    """A ciphertext of a version that another front end made a moment ago can be decrypted; once is enough."""

    async def script(front_end: FrontEnd) -> None:
        await front_end.call("Encrypt", ENCRYPT)
        front_end.modules.answer = lambda item: make_failure(item, code)
        front_end.modules.asked.clear()
        front_end.repository.reads = 0
        assert (await front_end.call("Encrypt", ENCRYPT)).error[:2] == (status, code)
        assert (len(front_end.modules.asked), front_end.repository.reads) == (1 + tried_again, tried_again)

    run_with_front_end(script)


def test_the_record_is_reloaded_if_a_module_knows_a_newer_one() -> None:
    """Though the one that it refused was read for this very request."""

    async def script(front_end: FrontEnd) -> None:
        answers = iter((OUTDATED_RECORDS_ERROR_CODE, ""))
        front_end.modules.answer = lambda item: make_failure(item, next(answers))
        assert (await front_end.call("Encrypt", ENCRYPT)).status == 200
        assert front_end.repository.reads == 2

    run_with_front_end(script)


@pytest.mark.parametrize(("operation", "body"), [("Encrypt", ENCRYPT), ("CreateKey", b"{}")])
def test_only_requests_that_need_a_modules_background_work_wait_for_it(operation: str, body: bytes) -> None:
    """And nobody else does."""

    async def story() -> None:
        front_end = FrontEnd()
        await front_end.store_key()
        await front_end.call("Encrypt", ENCRYPT)
        answer, codes = front_end.modules.answer, iter((NOT_READY_ERROR_CODE,) * 5)

        def later(item: WorkItem) -> WorkItemResult:
            code = next(codes, "") if item.body == body else ""
            return make_failure(item, code) if code else answer(item)

        front_end.modules.answer = later
        waiting = asyncio.create_task(front_end.call(operation, body))
        await asyncio.sleep(0.1)
        assert (await front_end.call("GenerateRandom", b"{}")).status == 200
        assert not waiting.done()
        assert (await waiting).status == 200

    simulate(story, 1)


def test_waiting_requests_are_limited_in_time_and_per_account() -> None:
    """They are throttled, and SDKs retry them."""

    async def story() -> None:
        front_end = FrontEnd()
        front_end.modules.answer = lambda item: make_failure(item, NOT_READY_ERROR_CODE)
        every = [
            asyncio.create_task(front_end.call("GenerateRandom", b"{}"))
            for _ in range(MAX_WAITING_REQUESTS_PER_ACCOUNT + 1)
        ]
        first, _ = await asyncio.wait(every, return_when=asyncio.FIRST_COMPLETED)
        assert len(first) == 1
        assert {(await one).error[:2] for one in every} == {(400, "ThrottlingException")}

    simulate(story, 1)


def test_a_request_that_needs_a_key_store_fails_without_it() -> None:
    """Also if the key's record is cached."""

    async def script(front_end: FrontEnd) -> None:
        await front_end.call("Encrypt", ENCRYPT)
        front_end.modules.answer = lambda item: structs.replace(make_success(item, b""), key_store_request=b"request")
        assert (await front_end.call("Encrypt", ENCRYPT)).error[:2] == (500, "DependencyTimeoutException")

    run_with_front_end(script)


def test_a_grant_token_bypasses_the_record_cache() -> None:
    """So that the grant, which another front end made a moment ago, counts at once."""

    async def script(front_end: FrontEnd) -> None:
        await front_end.call("Encrypt", ENCRYPT)
        front_end.repository.reads = 0
        await front_end.call("Encrypt", ENCRYPT)
        assert front_end.repository.reads == 0
        await front_end.call("Encrypt", json.dumps(json.loads(ENCRYPT) | {"GrantTokens": ["token"]}).encode())
        assert front_end.repository.reads == 1

    run_with_front_end(script)


@pytest.mark.parametrize(("operation", "body"), [("Encrypt", ENCRYPT), ("ListKeys", b"{}"), ("GenerateRandom", b"{}")])
def test_a_rejection_with_fresh_records_is_not_retried(operation: str, body: bytes) -> None:
    """Nothing newer could be shown, so nothing is tried again."""

    async def script(front_end: FrontEnd) -> None:
        front_end.modules.answer = lambda item: make_failure(item, "KMSInternalException")
        assert (await front_end.call(operation, body)).error[:2] == (500, "KMSInternalException")
        assert len(front_end.modules.asked) == 1

    run_with_front_end(script)


def test_a_page_is_read_with_one_extra_record() -> None:
    """So that the module sees whether there is more; names travel beside their keys."""

    async def script(front_end: FrontEnd) -> None:
        names = [AliasName(f"alias/{replication_message}") for replication_message in "abc"]
        aliases = tuple(AliasChange(ACCOUNT, REGION, name, KEY, None) for name in names)
        await front_end.repository.apply(KeyTransaction((make_new_key(OTHER_KEY),), aliases))
        await front_end.call("ListKeys", b'{"Limit":1}')
        assert [key.tokens for key in front_end.modules.asked[-1].keys] == [{}, {}]
        assert not front_end.modules.asked[-1].names
        await front_end.call("ListAliases", b'{"Limit":1}')
        assert front_end.modules.asked[-1].names == ("alias/a", "alias/b")
        assert len(front_end.modules.asked[-1].keys) == 2
        assert all(set(key.attachments) <= {ALIASES_ATTACHMENT} for key in front_end.modules.asked[-1].keys)

    run_with_front_end(script)


def test_health_is_good_when_keys_can_be_used() -> None:
    """Each thing that is needed shows by itself."""

    async def script(front_end: FrontEnd) -> None:
        async def look() -> tuple[int, Any]:
            front_end.clock.time += 100
            answer = await front_end.call("", b"", method="GET", path="/healthz", headers={})
            found = json.loads(answer.body)
            assert found.pop("clock")
            assert found.pop("primary")
            return answer.status, found

        assert await look() == (200, {"modules": True, "authentication": True, "repository": True})
        assert (await front_end.call("", b"", method="HEAD", path="/healthz", headers={})).status == 200
        front_end.modules_answer = False
        assert await look() == (503, {"modules": False, "authentication": True, "repository": True})
        front_end.modules_answer = True
        front_end.authentication.error = PeerUnavailable("gone")
        assert await look() == (503, {"modules": True, "authentication": False, "repository": True})
        front_end.authentication.error = None
        front_end.repository.error = RepositoryUnavailable("gone")
        assert await look() == (503, {"modules": True, "authentication": True, "repository": False})

    run_with_front_end(script)


def test_a_front_end_that_cannot_serve_sends_its_clients_away() -> None:
    """Load balancers keep connections, so the client would repeat its request there for ever."""

    async def script(front_end: FrontEnd) -> None:
        async def is_closed_after_a_check() -> bool:
            front_end.clock.time += 100
            await front_end.call("", b"", method="GET", path="/readyz", headers={})
            return "Connection" in (await front_end.call("NoOperation")).headers

        assert not await is_closed_after_a_check()
        front_end.modules_answer = False
        assert await is_closed_after_a_check()
        front_end.modules_answer = True
        assert not await is_closed_after_a_check()

    run_with_front_end(script)


def test_probes_distinguish_liveness_from_readiness() -> None:
    """What does not work elsewhere is no reason to restart this process."""

    async def script(front_end: FrontEnd) -> None:
        front_end.modules_answer = False
        for path, status in (("/livez", 200), ("/readyz", 503), ("/healthz", 503), ("/health", 400)):
            assert (await front_end.call("", b"", method="GET", path=path, headers={})).status == status, path

    run_with_front_end(script)


def test_frequent_health_checks_share_a_cached_result() -> None:
    """Anyone may send health checks; one result serves all of them for 0.1 seconds."""

    async def script(front_end: FrontEnd) -> None:
        async def look() -> int:
            return (await front_end.call("", b"", method="GET", path="/healthz", headers={})).status

        assert await asyncio.gather(*(look() for _ in range(20))) == [200] * 20
        front_end.modules_answer = False
        front_end.clock.time += 99
        assert await look() == 200
        assert front_end.authentication.checks == 1
        front_end.clock.time += 1
        assert await look() == 503

    run_with_front_end(script)


def _make_client(port: int) -> Any:
    return boto3.client(
        "kms",
        region_name=REGION,
        endpoint_url=f"http://127.0.0.1:{port}",
        aws_access_key_id="AKIAIOSFODNN7EXAMPLE",
        aws_secret_access_key="example",
    )


def test_boto3_parses_the_http_responses() -> None:
    """Answers, errors and empty answers, through the real server."""
    front_end = FrontEnd()
    answers = {
        b"TrentService.Encrypt": lambda item: make_success(item, b'{"CiphertextBlob":"AQID","KeyId":"k"}'),
        b"TrentService.DisableKey": lambda item: make_success(item, b""),
        b"TrentService.EnableKey": lambda item: make_failure(item, "KMSInvalidStateException", "is pending deletion."),
    }

    def answer(item: WorkItem) -> WorkItemResult:
        headers = join_headers(front_end.authentication.asked[-1])
        return answers[headers[b"x-amz-target"]](item)

    def use(port: int) -> None:
        client = _make_client(port)
        assert client.encrypt(KeyId=KEY, Plaintext=b"hello")["CiphertextBlob"] == b"\x01\x02\x03"
        empty = client.disable_key(KeyId=KEY)["ResponseMetadata"]
        assert (empty["HTTPStatusCode"], empty["RequestId"]) == (200, empty["HTTPHeaders"]["x-amzn-requestid"])
        assert "date" in empty["HTTPHeaders"]
        assert "server" not in empty["HTTPHeaders"]
        with pytest.raises(ClientError, match="is pending deletion") as caught:
            client.enable_key(KeyId=KEY)
        assert caught.value.response["Error"]["Code"] == "KMSInvalidStateException"

    async def script() -> None:
        await front_end.store_key()
        front_end.modules.answer = answer
        async with run_http_server(front_end.application) as port:
            await asyncio.to_thread(use, port)

    asyncio.run(script())
    assert front_end.authentication.asked[0].source == "127.0.0.1"
    assert front_end.authentication.asked[0].secure is False


def test_forwarding_headers_from_a_client_are_ignored() -> None:
    """A forwarding header changes neither source nor scheme."""
    front_end = FrontEnd()

    async def script() -> None:
        await front_end.store_key()
        async with run_http_server(front_end.application) as port:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            head = (
                f"X-Amz-Target: TrentService.Encrypt\r\nContent-Type: {CONTENT_TYPE}\r\nContent-Length: "
                f"{len(ENCRYPT)}\r\n"
            )
            forged = "X-Forwarded-For: 203.0.113.9\r\nX-Forwarded-Proto: https\r\nConnection: close\r\n\r\n"
            writer.write(f"POST / HTTP/1.1\r\nHost: a\r\n{head}{forged}".encode() + ENCRYPT)
            assert (await reader.read()).startswith(b"HTTP/1.1 200 ")
            writer.close()

    asyncio.run(script())
    assert (front_end.authentication.asked[0].source, front_end.authentication.asked[0].secure) == ("127.0.0.1", False)
