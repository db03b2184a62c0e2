"""The audit record of each request has its caller, keys, encryption contexts and result."""

import json
from base64 import b64encode
from typing import Any

import msgspec
import pytest

from keystead.core.audit.events import build_cloudtrail_event
from keystead.core.audit.reading import AuditEntry, TrailReader
from keystead.core.protocols.module_session.work import WorkItem
from keystead.core.protocols.proof import IdentityPolicyClaims, get_proof_id
from keystead.errors import KeyStoreRequired
from keystead.identifiers import key_arn
from keystead.primitives.digest import sha256
from tests.simulators.modules import ACCOUNT, REGION, FrontEnd, ModuleDomain

BLUE, RED = {"colour": "blue"}, {"colour": "red"}


class AuditedFrontEnd:
    """A front end with two keys, whose module's trail is read."""

    def __init__(self) -> None:
        self.domain = ModuleDomain(1).install_domain_key()
        self.front_end = FrontEnd(self.domain)
        self.keys = [self.front_end.create_confirmed(), self.front_end.create_confirmed()]
        self.arns = [key_arn(REGION, ACCOUNT, key) for key in self.keys]

    def make_item(self, action: str, members: dict[str, Any], *keys: int, **changed: Any) -> WorkItem:
        """Return a request that needs these keys."""
        records = [self.front_end.records[self.keys[place]] for place in keys]
        return self.front_end.make_work_item(action, json.dumps(members).encode(), *records, **changed)

    def make_encrypt_item(self, **changed: Any) -> WorkItem:
        """Return a request to encrypt under the first key."""
        return self.make_item("Encrypt", {"KeyId": self.keys[0], "Plaintext": "QQ=="} | changed, 0)

    def submit_and_read_entries(self, *items: WorkItem) -> list[AuditEntry]:
        """Send them in one frame, and return what the trail has more than before."""
        known = len(self.read_entries())
        self.front_end.submit(*items)
        return self.read_entries()[known:]

    def read_entries(self) -> list[AuditEntry]:
        """Return the whole trail."""
        return list(TrailReader().read(self.domain.hosts[0].log.read(1)))


@pytest.fixture
def audit_scenario() -> AuditedFrontEnd:
    """A new domain of one module."""
    return AuditedFrontEnd()


def test_an_audit_record_names_caller_operation_and_key(audit_scenario: AuditedFrontEnd) -> None:
    """The record also has the caller's address. It has neither the plaintext nor anything that helps to guess it."""
    plaintext = b64encode(b"attack at dawn").decode()
    item = audit_scenario.make_encrypt_item(Plaintext=plaintext, EncryptionContext=BLUE)
    (entry,) = audit_scenario.submit_and_read_entries(item)
    assert entry.time == audit_scenario.domain.clock.now()
    assert entry.module == audit_scenario.domain.hosts[0].module.identity.id
    assert (entry.standing.action, entry.standing.account, entry.standing.region) == ("Encrypt", ACCOUNT, REGION)
    assert entry.standing.principal == f"arn:aws:iam::{ACCOUNT}:root"
    assert entry.standing.context["aws:sourceip"] == "192.0.2.1"
    assert entry.keys == (audit_scenario.arns[0],)
    assert entry.use.id == get_proof_id(item.proof)
    assert (entry.use.contexts, entry.use.code) == ((BLUE,), "")
    trail = audit_scenario.domain.hosts[0].log.read(1)
    assert b"attack at dawn" not in trail
    assert plaintext.encode() not in trail
    assert sha256(item.body) not in trail


def test_each_request_of_a_frame_is_recorded(audit_scenario: AuditedFrontEnd) -> None:
    """The records are in order, and each names its own key, even if the requests share other data."""
    listed = audit_scenario.make_item("ListKeys", {})
    second = audit_scenario.make_item("Encrypt", {"KeyId": audit_scenario.keys[1], "Plaintext": "QQ=="}, 1)
    entries = audit_scenario.submit_and_read_entries(
        audit_scenario.make_encrypt_item(), second, listed, audit_scenario.make_encrypt_item(EncryptionContext=RED)
    )
    first, other = ((arn,) for arn in audit_scenario.arns)
    assert [entry.keys for entry in entries] == [first, other, (), first]
    assert [entry.standing.action for entry in entries] == ["Encrypt", "Encrypt", "ListKeys", "Encrypt"]
    assert entries[-1].use.contexts == (RED,)


def test_failed_requests_are_recorded_too(audit_scenario: AuditedFrontEnd) -> None:
    """The record has the error, both for a denied caller and for an invalid request."""
    stranger = f"arn:aws:iam::{ACCOUNT}:user/stranger"
    denied = audit_scenario.make_item(
        "Encrypt", {"KeyId": audit_scenario.keys[0], "Plaintext": "QQ=="}, 0, principal=stranger
    )
    entries = audit_scenario.submit_and_read_entries(
        denied,
        audit_scenario.make_encrypt_item(EncryptionAlgorithm="RSAES_OAEP_SHA_1"),
        audit_scenario.make_encrypt_item(KeyId=1),
    )
    assert [entry.use.code for entry in entries] == [
        "AccessDeniedException",
        "InvalidKeyUsageException",
        "SerializationException",
    ]
    assert entries[0].standing.principal == stranger
    assert [entry.keys for entry in entries] == [(audit_scenario.arns[0],), (audit_scenario.arns[0],), ()]


def test_a_denial_in_another_region_is_recorded_with_that_regions_key(audit_scenario: AuditedFrontEnd) -> None:
    """If a request involves two regions, the modules of each region record their own key."""
    key = audit_scenario.front_end.create(MultiRegion=True)
    body = json.dumps({"KeyId": key, "PrimaryRegion": REGION}).encode()
    stranger = f"arn:aws:iam::{ACCOUNT}:user/stranger"
    signed = {"principal": stranger, "region": "us-east-1", "other_region": REGION}
    (entry,) = audit_scenario.submit_and_read_entries(
        audit_scenario.front_end.make_work_item(
            "UpdatePrimaryRegion", body, audit_scenario.front_end.records[key], **signed
        )
    )
    assert (entry.keys, entry.use.code) == ((key_arn(REGION, ACCOUNT, key),), "AccessDeniedException")


def test_policies_and_tags_are_not_recorded(audit_scenario: AuditedFrontEnd) -> None:
    """They can be long, and would be repeated for each request of a user."""
    policies = ('{"Statement": "secret thoughts"}',)
    attached = IdentityPolicyClaims("AIDAEXAMPLE", "", policies, policies[0], policies)
    context = {"aws:sourceip": "192.0.2.1", "aws:principaltag/team": "secret thoughts"}
    user = f"arn:aws:iam::{ACCOUNT}:user/ada"
    stated = {"principal": user, "attached": attached, "context": context, "account_policies": policies}
    (entry,) = audit_scenario.submit_and_read_entries(audit_scenario.make_item("ListKeys", {}, **stated))
    assert entry.standing.attached == IdentityPolicyClaims("AIDAEXAMPLE", "", (), "", ())
    assert entry.standing.account_policies == ()
    assert entry.standing.context == {"aws:sourceip": "192.0.2.1"}
    assert b"secret thoughts" not in audit_scenario.domain.hosts[0].log.read(1)


def test_oversized_encryption_contexts_do_not_fill_the_audit_trail(audit_scenario: AuditedFrontEnd) -> None:
    """A request that is refused for its long encryption context takes no more space than any other request."""
    log = audit_scenario.domain.hosts[0].log
    before = len(log.read(1))
    (entry,) = audit_scenario.submit_and_read_entries(
        audit_scenario.make_encrypt_item(EncryptionContext={"a": "a" * 8192})
    )
    assert (entry.use.contexts, entry.use.code) == (({},), "ValidationException")
    assert len(log.read(1)) - before < 1000
    longest = {"a": "a" * 8191}
    (entry,) = audit_scenario.submit_and_read_entries(audit_scenario.make_encrypt_item(EncryptionContext=longest))
    assert (entry.use.contexts, entry.use.code) == ((longest,), "")


@pytest.mark.parametrize("places", [(1,), (0, 0), (0, 1)])
def test_a_front_end_cannot_add_unrequested_keys_to_an_audit_record(
    audit_scenario: AuditedFrontEnd, places: tuple[int, ...]
) -> None:
    """A key record that the request does not name is refused, and does not appear in the audit record."""
    (entry,) = audit_scenario.submit_and_read_entries(
        audit_scenario.make_item("Encrypt", {"KeyId": audit_scenario.keys[0], "Plaintext": "QQ=="}, *places)
    )
    assert (entry.keys, entry.use.code) == ((), "KMSInternalException")


def test_the_principal_of_an_invalid_proof_is_not_recorded(audit_scenario: AuditedFrontEnd) -> None:
    """An invalid proof is no evidence that the principal it names sent a request."""
    item = audit_scenario.make_encrypt_item()
    forged = msgspec.structs.replace(item, proof=item.proof[:-1] + bytes((item.proof[-1] ^ 1,)))
    assert audit_scenario.submit_and_read_entries(forged) == []


def test_a_request_that_needs_a_key_store_is_recorded_when_it_completes(
    audit_scenario: AuditedFrontEnd, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The request returns to the module with the key store's response, and is recorded only once."""

    def ordering(size: int) -> bytearray:
        raise KeyStoreRequired(b"order")

    item = audit_scenario.make_item("GenerateDataKey", {"KeyId": audit_scenario.keys[0], "KeySpec": "AES_256"}, 0)
    with monkeypatch.context() as first:
        first.setattr(audit_scenario.domain.hosts[0].module.vault, "generate_random", ordering)
        assert audit_scenario.submit_and_read_entries(item) == []
    assert [entry.use.id for entry in audit_scenario.submit_and_read_entries(item)] == [get_proof_id(item.proof)]


def test_reencrypt_records_the_encryption_context_of_each_key(audit_scenario: AuditedFrontEnd) -> None:
    """The source key decrypts with one context, and the destination key encrypts with the other."""
    (outcome,) = audit_scenario.front_end.submit(audit_scenario.make_encrypt_item(EncryptionContext=BLUE))
    members = {
        "CiphertextBlob": json.loads(bytes(outcome.body))["CiphertextBlob"],
        "SourceEncryptionContext": BLUE,
        "DestinationKeyId": audit_scenario.keys[1],
        "DestinationEncryptionContext": RED,
    }
    (entry,) = audit_scenario.submit_and_read_entries(audit_scenario.make_item("ReEncrypt", members, 0, 1))
    assert (entry.keys, entry.use.contexts) == (tuple(audit_scenario.arns), (BLUE, RED))


def test_the_audit_record_of_create_key_names_the_new_key(audit_scenario: AuditedFrontEnd) -> None:
    """The request could not name the key, because the key did not exist yet."""
    (entry,) = audit_scenario.submit_and_read_entries(audit_scenario.make_item("CreateKey", {}))
    (made,) = set(audit_scenario.front_end.records) - set(audit_scenario.keys)
    assert (entry.keys, entry.use.contexts) == ((key_arn(REGION, ACCOUNT, made),), ())


def test_the_audit_record_of_a_listing_names_no_key(audit_scenario: AuditedFrontEnd) -> None:
    """Listing keys does not use any of them."""
    principal = f"arn:aws:iam::{ACCOUNT}:user/clerk"
    grant = {"KeyId": audit_scenario.keys[0], "GranteePrincipal": principal, "RetiringPrincipal": principal}
    audit_scenario.submit_and_read_entries(
        audit_scenario.make_item("CreateGrant", grant | {"Operations": ["Encrypt"]}, 0)
    )
    (entry,) = audit_scenario.submit_and_read_entries(
        audit_scenario.make_item("ListRetirableGrants", {"RetiringPrincipal": principal}, 0)
    )
    assert (entry.keys, entry.use.code) == ((), "")


def test_a_batch_is_one_audit_record_with_details_for_each_item(audit_scenario: AuditedFrontEnd) -> None:
    """The record has the encryption context of each item, and the error of each failed item."""
    item = {"Plaintext": "QQ=="}
    sent = [item | {"EncryptionContext": BLUE}, item, item | {"EncryptionContext": {"x": "x" * 9000}}]
    (entry,) = audit_scenario.submit_and_read_entries(
        audit_scenario.make_item("Keystead.EncryptBatch", {"KeyId": audit_scenario.keys[0], "Items": sent}, 0)
    )
    assert (entry.keys, entry.use.contexts) == ((audit_scenario.arns[0],), (BLUE, {}, {}))
    assert entry.use.code == "ValidationException (items 3)"
    event = build_cloudtrail_event(entry)
    assert (event.event_name, event.error_code) == ("Keystead.EncryptBatch", "ValidationException (items 3)")
    assert event.request_parameters == {"encryptionContexts": (BLUE, {}, {})}


def test_a_batch_for_several_keys_is_recorded_for_each_key(audit_scenario: AuditedFrontEnd) -> None:
    """A search for one key finds the encryption contexts and failures of the items that used this key."""
    sent = [
        {"Plaintext": "QQ==", "KeyId": audit_scenario.keys[key], "EncryptionContext": context}
        for key, context in ((0, BLUE), (1, {"x": "x" * 9000}), (0, RED), (1, RED))
    ]
    entries = audit_scenario.submit_and_read_entries(
        audit_scenario.make_item("Keystead.EncryptBatch", {"Items": sent}, 0, 1)
    )
    assert [(entry.keys, entry.use.contexts, entry.use.code) for entry in entries] == [
        ((audit_scenario.arns[0],), (BLUE, RED), ""),
        ((audit_scenario.arns[1],), ({}, RED), "ValidationException (items 1)"),
    ]
    assert len({entry.use.id for entry in entries}) == 1
