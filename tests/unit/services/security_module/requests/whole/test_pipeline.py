"""Requests in a real module, including those of a malicious front end, authentication service or repository."""

import base64
import json
import weakref
from collections.abc import Callable
from dataclasses import dataclass

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from keystead.core.domain.change_request import RemoveOperator
from keystead.core.keys.record import PUBLIC_KEY_ATTACHMENT, KeyRecord
from keystead.core.operations.context import OperationResult
from keystead.core.ports import Buffer
from keystead.core.protocols.module_session.messages import ReadAlarm, TamperAlarmResponse
from keystead.core.protocols.module_session.work import WorkItem, WorkItemResult
from keystead.core.protocols.proof import (
    PROOF_LIFETIME_MS,
    decode_caller_claims,
    encode_caller_claims,
    get_encoded_caller_claims,
)
from keystead.errors import DeviceUnavailable, FormatError, KeysteadError
from keystead.identifiers import KeyId, key_arn
from keystead.primitives.digest import sha256
from keystead.primitives.private_keys import PrivateKey
from keystead.primitives.sealing import PreparedKey, prepare_key_for_derivation
from keystead.services.security_module.membership import domain_keys
from keystead.services.security_module.requests import stages
from keystead.services.security_module.vault import vault
from tests.simulators.attacker import Attacker
from tests.simulators.modules import ACCOUNT, REGION, FrontEnd, ModuleDomain
from tests.simulators.proofs import ClaimsProver

INTERNAL_ERROR_CODE = "KMSInternalException"
SECRET = b"attack at dawn, by the river"


@dataclass
class Service:
    """A front end with two keys."""

    domain: ModuleDomain
    front_end: FrontEnd
    key: KeyId
    other: KeyId

    @property
    def record(self) -> KeyRecord:
        """The first key's record."""
        return self.front_end.records[self.key]

    @property
    def arn(self) -> str:
        """The first key's ARN."""
        return key_arn(REGION, ACCOUNT, self.key)

    @property
    def body(self) -> bytes:
        """A request to encrypt under the first key."""
        return json.dumps({"KeyId": self.key, "Plaintext": base64.b64encode(SECRET).decode()}).encode()

    def list_logged_refusals(self) -> list[str]:
        """Return the types of logged refusals."""
        return [event["kind"] for event in self.domain.hosts[0].event_log.find_events("items refused")]

    def read_alarm(self) -> TamperAlarmResponse:
        """Return the module's report of altered records."""
        answer = self.domain.hosts[0].connect_operator().call(ReadAlarm())
        assert isinstance(answer, TamperAlarmResponse)
        return answer


@pytest.fixture
def service() -> Service:
    """A new domain with one module."""
    domain = ModuleDomain(1).install_domain_key()
    front_end = FrontEnd(domain)
    return Service(domain, front_end, front_end.create_confirmed(), front_end.create_confirmed())


def test_decrypt_returns_the_plaintext(service: Service) -> None:
    """Each outcome has the digest of its request."""
    outcome = service.front_end.submit_one("Encrypt", service.body, service.record)
    assert outcome.request == sha256(service.body)
    blob = json.loads(bytes(outcome.body))["CiphertextBlob"]
    answer = service.front_end.call_successfully("Decrypt", {"CiphertextBlob": blob}, service.record)
    assert base64.b64decode(answer["Plaintext"]) == SECRET


VERIFICATION_CASES: dict[str, tuple[str, str, str, str, dict[str, str]]] = {
    # name in the answer: spec and usage of a key, what makes it, what verifies it, and by which algorithm
    "Signature": ("ECC_NIST_P256", "SIGN_VERIFY", "Sign", "Verify", {"SigningAlgorithm": "ECDSA_SHA_256"}),
    "Mac": ("HMAC_256", "GENERATE_VERIFY_MAC", "GenerateMac", "VerifyMac", {"MacAlgorithm": "HMAC_SHA_256"}),
}


@pytest.mark.parametrize("name", VERIFICATION_CASES)
def test_signatures_and_macs_verify(name: str, service: Service) -> None:
    """Also for a message digest."""
    spec, usage, make, verify, algorithm = VERIFICATION_CASES[name]
    front_end = service.front_end
    key = front_end.create(KeySpec=spec, KeyUsage=usage)
    members = {"KeyId": key, "Message": base64.b64encode(SECRET).decode()} | algorithm
    made = front_end.call_successfully(make, members, front_end.records[key])[name]
    assert front_end.call_successfully(verify, members | {name: made}, front_end.records[key])[f"{name}Valid"] is True


def test_a_copy_of_the_repository_decrypts_nothing(service: Service) -> None:
    """With the domain key, it decrypts the customer's key and then the data key."""
    made = service.front_end.call_successfully(
        "GenerateDataKey", {"KeyId": service.key, "KeySpec": "AES_256"}, service.record
    )
    sealed, attacker = base64.b64decode(made["CiphertextBlob"]), Attacker()
    attacker.take_records([service.record])
    attacker.attack()
    assert attacker.try_decrypt(sealed) is None
    (domain_key,) = service.domain.hosts[0].module.membership.installed_domain.keys.values()
    attacker.keys.add(bytes(domain_key.view))
    attacker.attack()
    assert attacker.materials.keys() == {service.key}
    assert attacker.try_decrypt(sealed) == base64.b64decode(made["Plaintext"])


def test_a_policy_change_applies_to_the_next_request(service: Service) -> None:
    """Both requests need a valid proof."""
    denied = {"Effect": "Deny", "Principal": "*", "Action": "kms:Encrypt", "Resource": "*"}
    allowed = denied | {"Effect": "Allow", "Principal": {"AWS": ACCOUNT}, "Action": "kms:*"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [allowed, denied]})
    put = json.dumps({"KeyId": service.key, "Policy": policy}).encode()
    for action, body in (("Encrypt", service.body), ("PutKeyPolicy", put)):
        assert (
            service.front_end.submit(_make_item_with_forged_proof(service, action, body))[0].code == INTERNAL_ERROR_CODE
        )
        assert service.front_end.submit_one(action, body, service.record).code == ""
    assert service.front_end.submit_one("Encrypt", service.body, service.record).code == "AccessDeniedException"


def test_an_account_s_policy_applies_to_the_next_request(service: Service) -> None:
    """To its root user, whom the key's policy allows everything. It ends as soon as it is removed."""
    policies = [
        json.dumps({"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": action, "Resource": "*"}})
        for action in ("kms:Encrypt", "kms:Decrypt")
    ]
    asked = [(), policies[:1], policies[1:], policies, ()]
    outcomes = [
        service.front_end.submit_one("Encrypt", service.body, service.record, account_policies=tuple(texts))
        for texts in asked
    ]
    assert [outcome.code for outcome in outcomes] == ["", "", "AccessDeniedException", "", ""]
    assert "because no service control policy allows the kms:Encrypt action" in str(outcomes[2].message)


def _make_item_with_expired_proof(service: Service) -> WorkItem:
    item = service.front_end.make_work_item("Encrypt", service.body, service.record)
    service.domain.clock.time += PROOF_LIFETIME_MS
    return item


def _make_item_with_forged_proof(service: Service, action: str = "Encrypt", body: bytes = b"") -> WorkItem:
    body = body or service.body
    proof = ClaimsProver(bytes(32)).prove(service.front_end.make_claims(action, body))
    return WorkItem(proof, body, (service.record,))


def _make_item_for_other_audience(service: Service) -> WorkItem:
    audience = service.domain.operators["other-front-end"].id
    return service.front_end.make_work_item("Encrypt", service.body, service.record, audience=audience)


def _make_item_with_altered_body(service: Service) -> WorkItem:
    item = service.front_end.make_work_item("Encrypt", service.body, service.record)
    return msgspec.structs.replace(item, body=service.body.replace(b'"Plaintext"', b'"Plaintext" '))


def _make_item_with_swapped_record(service: Service) -> WorkItem:
    return service.front_end.make_work_item("Encrypt", service.body, service.front_end.records[service.other])


def _make_item_with_swapped_token(service: Service) -> WorkItem:
    other = service.front_end.records[service.other]
    return service.front_end.make_work_item(
        "Encrypt", service.body, msgspec.structs.replace(service.record, tokens=other.tokens)
    )


def _make_item_with_altered_metadata(service: Service) -> WorkItem:
    head = service.record.head
    return service.front_end.make_work_item(
        "Encrypt", service.body, msgspec.structs.replace(service.record, head=head[:-1] + bytes((head[-1] ^ 1,)))
    )


def _make_item_with_altered_policy(service: Service) -> WorkItem:
    attachments = service.record.attachments | {"policy": b"{}"}
    return service.front_end.make_work_item(
        "Encrypt", service.body, msgspec.structs.replace(service.record, attachments=attachments)
    )


def _make_item_with_swapped_public_key(service: Service) -> WorkItem:
    """Verify a signature of another key with that key's public key."""
    front_end = service.front_end
    mine, other = (front_end.create(KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY") for _ in range(2))
    message = {"Message": "eA==", "SigningAlgorithm": "ECDSA_SHA_256"}
    signed = front_end.call_successfully("Sign", {"KeyId": other} | message, front_end.records[other])
    body = json.dumps({"KeyId": mine, "Signature": signed["Signature"]} | message).encode()
    record = front_end.records[mine]
    attachments = record.attachments | {
        PUBLIC_KEY_ATTACHMENT: front_end.records[other].attachments[PUBLIC_KEY_ATTACHMENT]
    }
    return front_end.make_work_item("Verify", body, msgspec.structs.replace(record, attachments=attachments))


def _make_item_without_policy(service: Service) -> WorkItem:
    return service.front_end.make_work_item(
        "Encrypt", service.body, msgspec.structs.replace(service.record, attachments={})
    )


def _make_item_without_token(service: Service) -> WorkItem:
    return service.front_end.make_work_item("Encrypt", service.body, msgspec.structs.replace(service.record, tokens={}))


def _make_item_without_record(service: Service) -> WorkItem:
    return service.front_end.make_work_item("Encrypt", service.body)


def _make_item_with_extra_record(service: Service) -> WorkItem:
    return service.front_end.make_work_item(
        "Encrypt", service.body, service.record, service.front_end.records[service.other]
    )


def _make_item_with_invalid_principal(service: Service) -> WorkItem:
    return service.front_end.make_work_item("Encrypt", service.body, service.record, principal="nobody")


def _make_item_without_account_policies(service: Service) -> WorkItem:
    policy = '{"Statement": {"Effect": "Deny", "Action": "*", "Resource": "*"}}'
    item = service.front_end.make_work_item("Encrypt", service.body, service.record, account_policies=(policy,))
    standing = get_encoded_caller_claims(item.proof)
    unlimited = encode_caller_claims(msgspec.structs.replace(decode_caller_claims(standing), account_policies=()))
    return msgspec.structs.replace(item, proof=item.proof.replace(standing, unlimited))


MALICIOUS_ITEMS: dict[str, tuple[Callable[[Service], WorkItem], str]] = {
    "expired proof": (_make_item_with_expired_proof, "ProofExpired"),
    "forged proof": (_make_item_with_forged_proof, "ProofForged"),
    "proof without the account's policies": (_make_item_without_account_policies, "ProofForged"),
    "another front end's proof": (_make_item_for_other_audience, "WrongAudience"),
    "another body": (_make_item_with_altered_body, "WrongBody"),
    "another key's record": (_make_item_with_swapped_record, "RecordError"),
    "another key's token": (_make_item_with_swapped_token, "RecordError"),
    "changed head": (_make_item_with_altered_metadata, "RecordError"),
    "changed policy": (_make_item_with_altered_policy, "RecordError"),
    "another key's public key": (_make_item_with_swapped_public_key, "RecordError"),
    "policy left out": (_make_item_without_policy, "RecordError"),
    "token left out": (_make_item_without_token, "RecordError"),
    "record left out": (_make_item_without_record, "RecordError"),
    "record too many": (_make_item_with_extra_record, "RecordError"),
    "principal that cannot ask": (_make_item_with_invalid_principal, "FormatError"),
}


@pytest.mark.parametrize("name", MALICIOUS_ITEMS)
def test_a_malicious_request_fails_alone(name: str, service: Service) -> None:
    """Without details for the caller, but logged with its type."""
    make, kind = MALICIOUS_ITEMS[name]
    hostile = make(service)
    good = service.front_end.make_work_item("Encrypt", service.body, service.record)
    outcomes = service.front_end.submit(good, hostile, good)
    assert [outcome.code for outcome in outcomes] == ["", INTERNAL_ERROR_CODE, ""]
    assert outcomes[1] == WorkItemResult(sha256(hostile.body), INTERNAL_ERROR_CODE, None, b"")
    assert service.list_logged_refusals() == [kind]
    alarm = service.read_alarm()
    assert (alarm.tampered_record_count, bool(alarm.reason)) == ((1, True) if kind == "RecordError" else (0, False))


def test_a_moved_alias_raises_no_alarm(service: Service) -> None:
    """A front end may have cached the old one."""
    item = service.front_end.make_work_item(
        "Encrypt", json.dumps({"KeyId": "alias/moved", "Plaintext": "eA=="}).encode(), service.record
    )
    assert service.front_end.submit(item)[0].code == INTERNAL_ERROR_CODE
    assert service.list_logged_refusals() == ["AliasMoved"]
    assert service.read_alarm().tampered_record_count == 0


def test_only_the_proven_action_is_executed(service: Service) -> None:
    """A body that was signed for one operation is not valid for another."""
    item = service.front_end.make_work_item("DisableKey", json.dumps({"KeyId": service.key}).encode(), service.record)
    (outcome,) = service.front_end.submit(item)
    assert outcome.code == ""
    assert outcome.change is not None
    other = service.front_end.submit_one("NoSuchOperation", b"{}")
    assert other.code != ""
    assert other.change is None


def test_service_errors_reach_the_caller(service: Service) -> None:
    """With code and message."""
    codes = {
        "SerializationException": service.front_end.submit_one("Encrypt", b'{"KeyId": 1}', service.record),
        "ValidationException": service.front_end.submit_one("Encrypt", b"{}", service.record),
        "AccessDeniedException": service.front_end.submit_one(
            "Encrypt",
            service.body.replace(service.key.encode(), service.arn.encode()),
            service.record,
            account="444455556666",
            principal="arn:aws:iam::444455556666:root",
        ),
    }
    assert [outcome.code for outcome in codes.values()] == list(codes)
    assert all(outcome.message for outcome in codes.values())
    assert service.list_logged_refusals() == []


def test_refusals_of_a_frame_are_logged_in_one_line(service: Service) -> None:
    """So a front end cannot fill the log."""
    service.front_end.submit(*[_make_item_with_forged_proof(service) for _ in range(64)])
    (event,) = service.domain.hosts[0].event_log.find_events("items refused")
    assert (event["kind"], event["count"]) == ("ProofForged", 64)


def test_a_bad_record_fails_only_requests_that_need_it(service: Service) -> None:
    """It is decrypted once."""
    record = service.record
    altered = KeyRecord(record.head[:-1] + bytes([record.head[-1] ^ 1]), record.tokens, record.attachments)
    items = [
        service.front_end.make_work_item("Encrypt", service.body, one) for one in (record, altered, record, altered)
    ]
    assert [outcome.code for outcome in service.front_end.submit(*items)] == [
        "",
        INTERNAL_ERROR_CODE,
        "",
        INTERNAL_ERROR_CODE,
    ]
    (event,) = service.domain.hosts[0].event_log.find_events("items refused")
    assert (event["kind"], event["count"]) == ("RecordError", 2)


def _get_proof_key_without_permission(service: Service) -> bytes:
    return service.front_end.session.operator_key_token


def _make_garbage_proof_key(_: Service) -> bytes:
    return b"garbage"


def _make_proof_key_of_removed_operator(service: Service) -> bytes:
    service.domain.install(service.domain.propose(RemoveOperator(service.domain.operators["voucher"].id)))
    return service.front_end.voucher.operator_key_token


@pytest.mark.parametrize(
    "voucher", [_get_proof_key_without_permission, _make_garbage_proof_key, _make_proof_key_of_removed_operator]
)
def test_only_installed_authentication_services_make_proofs(
    voucher: Callable[[Service], bytes], service: Service
) -> None:
    """Neither a front end nor a removed service can."""
    item = service.front_end.make_work_item("Encrypt", service.body, service.record)
    (outcome,) = service.front_end.submit(item, voucher=voucher(service))
    assert outcome.code == INTERNAL_ERROR_CODE
    assert service.list_logged_refusals() == ["UnknownVoucher"]


def test_proofs_expire_with_the_session(service: Service) -> None:
    """Although the voucher was cached before."""
    front_end, domain = service.front_end, service.domain
    item = front_end.make_work_item("Encrypt", service.body, service.record)
    assert front_end.submit(item)[0].code == ""
    domain.clock.time = front_end.voucher.expires
    front_end.session = domain.negotiate_session("front-end")
    front_end.peer = front_end.connect(0)
    late = front_end.make_work_item("Encrypt", service.body, service.record)
    assert front_end.submit(late)[0].code == INTERNAL_ERROR_CODE
    assert service.list_logged_refusals() == ["UnknownVoucher"]


def test_a_replayed_change_is_refused(service: Service) -> None:
    """Even with the record that it produced."""
    body = json.dumps({"KeyId": service.key, "Description": "once"}).encode()
    claims = service.front_end.make_claims("UpdateKeyDescription", body)
    proof = service.front_end.prover.prove(claims)
    assert service.front_end.submit(WorkItem(proof, body, (service.record,)))[0].code == ""
    assert service.front_end.submit(WorkItem(proof, body, (service.record,)))[0].code == INTERNAL_ERROR_CODE
    assert service.list_logged_refusals() == ["ProofReplayed"]


def test_an_unexpected_error_fails_one_request(service: Service) -> None:
    """The caller sees no details, and the log has no exception text."""

    class Broken(KeysteadError):
        """Unexpected."""

    def fail(size: int) -> bytearray:
        raise Broken(SECRET.decode())

    service.domain.hosts[0].module.vault.generate_random = fail  # type: ignore[method-assign]
    body = json.dumps({"KeyId": service.key, "KeySpec": "AES_256"}).encode()
    good = service.front_end.make_work_item("Encrypt", service.body, service.record)
    outcomes = service.front_end.submit(service.front_end.make_work_item("GenerateDataKey", body, service.record), good)
    assert [outcome.code for outcome in outcomes] == [INTERNAL_ERROR_CODE, ""]
    (event,) = service.domain.hosts[0].event_log.find_events("item failed")
    assert event["kind"] == "Broken"
    assert event["place"].startswith("test_pipeline.py:")
    assert SECRET not in b"".join(service.domain.hosts[0].event_log.lines)


def test_the_log_contains_no_plaintext_and_no_key(service: Service) -> None:
    """After requests of every kind."""
    made = service.front_end.call_successfully(
        "GenerateDataKey", {"KeyId": service.key, "KeySpec": "AES_256"}, service.record
    )
    service.front_end.submit_one("Encrypt", service.body, service.record)
    service.front_end.submit_one("Encrypt", service.body, service.front_end.records[service.other])
    event_log = b"".join(service.domain.hosts[0].event_log.lines)
    for secret in (made["Plaintext"], made["CiphertextBlob"], base64.b64encode(SECRET).decode()):
        assert secret.encode() not in event_log


def test_the_cache_does_not_accept_other_tokens(service: Service) -> None:
    """Or another policy next to a cached metadata record."""
    assert service.front_end.submit_one("Encrypt", service.body, service.record).code == ""
    for make in (_make_item_with_swapped_token, _make_item_with_altered_policy):
        assert service.front_end.submit(make(service))[0].code == INTERNAL_ERROR_CODE
    assert service.front_end.submit_one("Encrypt", service.body, service.record).code == ""


def test_records_of_another_domain_do_not_open(service: Service) -> None:
    """They are refused."""
    other = FrontEnd(ModuleDomain(1, seed=7).install_domain_key())
    record = other.records[other.create()]
    assert service.front_end.submit_one("Encrypt", service.body, record).code == INTERNAL_ERROR_CODE
    assert service.list_logged_refusals() == ["RecordError"]


def test_a_changed_ciphertext_does_not_decrypt(service: Service) -> None:
    """Nor one with another encryption context or key."""
    front_end = service.front_end
    members = {"KeyId": service.key, "Plaintext": base64.b64encode(SECRET).decode(), "EncryptionContext": {"a": "b"}}
    blob = front_end.call_successfully("Encrypt", members, service.record)["CiphertextBlob"]
    raw = base64.b64decode(blob)
    flipped = base64.b64encode(raw[:-1] + bytes((raw[-1] ^ 1,))).decode()
    for request in (
        {"CiphertextBlob": blob},
        {"CiphertextBlob": blob, "EncryptionContext": {"a": "c"}},
        {"CiphertextBlob": flipped, "EncryptionContext": {"a": "b"}},
    ):
        outcome = front_end.submit_one("Decrypt", json.dumps(request).encode(), service.record)
        assert (outcome.code, outcome.message) == ("InvalidCiphertextException", None)
    good = front_end.call_successfully(
        "Decrypt", {"CiphertextBlob": blob, "EncryptionContext": {"a": "b"}}, service.record
    )
    assert base64.b64decode(good["Plaintext"]) == SECRET
    assert (
        len(base64.b64decode(front_end.call_successfully("GenerateRandom", {"NumberOfBytes": 1024})["Plaintext"]))
        == 1024
    )


def test_a_cached_record_is_useless_without_its_domain_key(service: Service) -> None:
    """Its key token does not open."""
    record = service.record
    assert service.front_end.submit_one("Encrypt", service.body, record).code == ""
    service.domain.hosts[0].module.domain_keys.replace_keys({}, None, frozenset())
    assert service.front_end.submit_one("Encrypt", service.body, record).code == INTERNAL_ERROR_CODE
    body = json.dumps({"KeyId": service.key, "Description": "new"}).encode()
    assert service.front_end.submit_one("UpdateKeyDescription", body, record).code == INTERNAL_ERROR_CODE
    assert service.list_logged_refusals() == ["RecordError", "NoDomain"]


def test_a_symmetric_key_is_prepared_once_per_frame(service: Service, monkeypatch: pytest.MonkeyPatch) -> None:
    """And dropped afterwards, even if a request fails."""
    made: list[int] = []

    def counted(key: Buffer) -> PreparedKey:
        made.append(len(key))
        return prepare_key_for_derivation(key)

    for part in (domain_keys, vault):
        monkeypatch.setattr(part, "prepare_key_for_derivation", counted)
    for frame in (1, 2):
        items = [service.front_end.make_work_item("Encrypt", service.body, service.record) for _ in range(3)]
        outcomes = service.front_end.submit(*items, _make_item_without_token(service))
        assert [outcome.code for outcome in outcomes] == ["", "", "", INTERNAL_ERROR_CODE]
        assert len(made) == 2 * frame  # the domain key, and the customer's
        assert not vars(service.domain.hosts[0].module.vault)["_symmetric_keys"]


@pytest.mark.slow
def test_a_private_key_is_prepared_once_per_frame(service: Service, monkeypatch: pytest.MonkeyPatch) -> None:
    """And dropped afterwards, even if a request fails."""
    made: list[weakref.ref[PrivateKey]] = []

    class Counted(PrivateKey):
        def __init__(self, spec: str, material: Buffer) -> None:
            made.append(weakref.ref(self))
            super().__init__(spec, material)

    monkeypatch.setattr(vault, "PrivateKey", Counted)
    told = service.front_end.call_successfully("CreateKey", {"KeySpec": "ECC_NIST_P256", "KeyUsage": "SIGN_VERIFY"})
    key = KeyId(told["KeyMetadata"]["KeyId"])
    record = service.front_end.records[key]
    body = json.dumps({"KeyId": key, "Message": "AA==", "SigningAlgorithm": "ECDSA_SHA_256"}).encode()
    for frame in (1, 2):
        items = [service.front_end.make_work_item("Sign", body, record) for _ in range(3)]
        outcomes = service.front_end.submit(*items, _make_item_without_token(service))
        assert [outcome.code for outcome in outcomes] == ["", "", "", INTERNAL_ERROR_CODE]
        assert len(made) == frame
        assert made[-1]() is None


def test_responses_of_a_failed_frame_are_wiped(service: Service, monkeypatch: pytest.MonkeyPatch) -> None:
    """If the device with the keys is lost, another module executes the frame. The plaintext must not stay in this."""
    answers: list[WorkItemResult] = []
    encode = stages.encode_response

    def encode_one(request: bytes, done: OperationResult) -> WorkItemResult:
        if answers:
            raise DeviceUnavailable("it is lost")
        answers.append(encode(request, done))
        return answers[0]

    monkeypatch.setattr("keystead.services.security_module.requests.frame.encode_response", encode_one)
    body = json.dumps({"KeyId": service.key, "KeySpec": "AES_256"}).encode()
    item = service.front_end.make_work_item("GenerateDataKey", body, service.record)
    with pytest.raises(AssertionError):
        service.front_end.submit(item, item)
    assert answers[0].body
    assert not any(answers[0].body)


@given(st.binary(max_size=400), st.binary(max_size=100))
def test_arbitrary_content_is_refused_or_fails_alone(content: bytes, garbage: bytes) -> None:
    """Malformed frames raise FormatError. Malformed requests fail alone."""
    executor = SHARED_FRONT_END.domain.hosts[0].module.executor
    audience, now = SHARED_FRONT_END.session.operator, SHARED_FRONT_END.domain.clock.now()
    with pytest.raises(FormatError):
        executor.execute_frame(b"\x01" + content, audience, now)
    record = KeyRecord(garbage, {1: garbage}, {"policy": garbage})
    items = (
        WorkItem(garbage, garbage, (record,)),
        SHARED_FRONT_END.make_work_item("Encrypt", garbage, record),
        SHARED_FRONT_END.make_work_item("Encrypt", SHARED_BODY, record),
    )
    outcomes = SHARED_FRONT_END.submit(*items)
    assert all(outcome.code != "" for outcome in outcomes)


SHARED_FRONT_END = FrontEnd(ModuleDomain(1).install_domain_key())
SHARED_BODY = json.dumps({"KeyId": SHARED_FRONT_END.create(), "Plaintext": ""}).encode()
