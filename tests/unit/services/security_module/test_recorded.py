"""What the audit trail says of each request: who asked, for which keys, with which contexts, and what became of it."""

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


class Recorded:
    """A front end with two keys, whose module's trail is read."""

    def __init__(self) -> None:
        self.domain = ModuleDomain(1).with_key()
        self.front_end = FrontEnd(self.domain)
        self.keys = [self.front_end.create(), self.front_end.create()]
        self.arns = [key_arn(REGION, ACCOUNT, key) for key in self.keys]

    def item(self, action: str, members: dict[str, Any], *keys: int, **changed: Any) -> WorkItem:
        """Return a request that needs these keys."""
        records = [self.front_end.records[self.keys[place]] for place in keys]
        return self.front_end.item(action, json.dumps(members).encode(), *records, **changed)

    def encrypt(self, **changed: Any) -> WorkItem:
        """Return a request to encrypt under the first key."""
        return self.item("Encrypt", {"KeyId": self.keys[0], "Plaintext": "QQ=="} | changed, 0)

    def ask(self, *items: WorkItem) -> list[AuditEntry]:
        """Send them in one frame, and return what the trail has more than before."""
        known = len(self.entries())
        self.front_end.submit(*items)
        return self.entries()[known:]

    def entries(self) -> list[AuditEntry]:
        """Return the whole trail."""
        return list(TrailReader().read(self.domain.hosts[0].log.read(1)))


@pytest.fixture
def recorded() -> Recorded:
    """A new domain of one module."""
    return Recorded()


def test_a_use_says_who_did_what_with_which_key(recorded: Recorded) -> None:
    """And where he asked from; of the plaintext there is nothing, nor anything by which it could be guessed."""
    plaintext = b64encode(b"attack at dawn").decode()
    item = recorded.encrypt(Plaintext=plaintext, EncryptionContext=BLUE)
    (entry,) = recorded.ask(item)
    assert entry.time == recorded.domain.clock.now()
    assert entry.module == recorded.domain.hosts[0].module.identity.id
    assert (entry.standing.action, entry.standing.account, entry.standing.region) == ("Encrypt", ACCOUNT, REGION)
    assert entry.standing.principal == f"arn:aws:iam::{ACCOUNT}:root"
    assert entry.standing.context["aws:sourceip"] == "192.0.2.1"
    assert entry.keys == (recorded.arns[0],)
    assert entry.use.id == get_proof_id(item.proof)
    assert (entry.use.contexts, entry.use.code) == ((BLUE,), "")
    trail = recorded.domain.hosts[0].log.read(1)
    assert b"attack at dawn" not in trail
    assert plaintext.encode() not in trail
    assert sha256(item.body) not in trail


def test_a_frame_of_many_has_each_of_them(recorded: Recorded) -> None:
    """In their order, each with its own key, whatever they share."""
    listed = recorded.item("ListKeys", {})
    second = recorded.item("Encrypt", {"KeyId": recorded.keys[1], "Plaintext": "QQ=="}, 1)
    entries = recorded.ask(recorded.encrypt(), second, listed, recorded.encrypt(EncryptionContext=RED))
    first, other = ((arn,) for arn in recorded.arns)
    assert [entry.keys for entry in entries] == [first, other, (), first]
    assert [entry.standing.action for entry in entries] == ["Encrypt", "Encrypt", "ListKeys", "Encrypt"]
    assert entries[-1].use.contexts == (RED,)


def test_what_is_refused_is_written_down_too(recorded: Recorded) -> None:
    """With the error: a stranger who is denied, and who asks for what cannot be."""
    stranger = f"arn:aws:iam::{ACCOUNT}:user/stranger"
    denied = recorded.item("Encrypt", {"KeyId": recorded.keys[0], "Plaintext": "QQ=="}, 0, principal=stranger)
    entries = recorded.ask(denied, recorded.encrypt(EncryptionAlgorithm="RSAES_OAEP_SHA_1"), recorded.encrypt(KeyId=1))
    assert [entry.use.code for entry in entries] == [
        "AccessDeniedException",
        "InvalidKeyUsageException",
        "SerializationException",
    ]
    assert entries[0].standing.principal == stranger
    assert [entry.keys for entry in entries] == [(recorded.arns[0],), (recorded.arns[0],), ()]


def test_what_another_region_refuses_names_the_key_there(recorded: Recorded) -> None:
    """Where a request concerns two regions, the modules of both write down which of their keys was asked for."""
    key = recorded.front_end.create(MultiRegion=True)
    body = json.dumps({"KeyId": key, "PrimaryRegion": REGION}).encode()
    stranger = f"arn:aws:iam::{ACCOUNT}:user/stranger"
    signed = {"principal": stranger, "region": "us-east-1", "other_region": REGION}
    (entry,) = recorded.ask(
        recorded.front_end.item("UpdatePrimaryRegion", body, recorded.front_end.records[key], **signed)
    )
    assert (entry.keys, entry.use.code) == ((key_arn(REGION, ACCOUNT, key),), "AccessDeniedException")


def test_policies_and_tags_are_not_written_down(recorded: Recorded) -> None:
    """They may be long, and come with each request of a user."""
    policies = ('{"Statement": "secret thoughts"}',)
    attached = IdentityPolicyClaims("AIDAEXAMPLE", "", policies, policies[0], policies)
    context = {"aws:sourceip": "192.0.2.1", "aws:principaltag/team": "secret thoughts"}
    user = f"arn:aws:iam::{ACCOUNT}:user/ada"
    stated = {"principal": user, "attached": attached, "context": context, "account_policies": policies}
    (entry,) = recorded.ask(recorded.item("ListKeys", {}, **stated))
    assert entry.standing.attached == IdentityPolicyClaims("AIDAEXAMPLE", "", (), "", ())
    assert entry.standing.account_policies == ()
    assert entry.standing.context == {"aws:sourceip": "192.0.2.1"}
    assert b"secret thoughts" not in recorded.domain.hosts[0].log.read(1)


def test_nobody_fills_the_trail_with_contexts_that_cannot_be(recorded: Recorded) -> None:
    """A request that is refused for the length of its encryption context leaves no more than another."""
    log = recorded.domain.hosts[0].log
    before = len(log.read(1))
    (entry,) = recorded.ask(recorded.encrypt(EncryptionContext={"a": "a" * 8192}))
    assert (entry.use.contexts, entry.use.code) == (({},), "ValidationException")
    assert len(log.read(1)) - before < 1000
    longest = {"a": "a" * 8191}
    (entry,) = recorded.ask(recorded.encrypt(EncryptionContext=longest))
    assert (entry.use.contexts, entry.use.code) == ((longest,), "")


@pytest.mark.parametrize("places", [(1,), (0, 0), (0, 1)])
def test_a_front_end_cannot_have_others_ask_for_keys(recorded: Recorded, places: tuple[int, ...]) -> None:
    """Records that the request does not name are refused, and are not said to be asked for."""
    (entry,) = recorded.ask(recorded.item("Encrypt", {"KeyId": recorded.keys[0], "Plaintext": "QQ=="}, *places))
    assert (entry.keys, entry.use.code) == ((), "KMSInternalException")


def test_nobody_is_named_who_did_not_ask(recorded: Recorded) -> None:
    """A proof that does not hold is no request of whom it names."""
    item = recorded.encrypt()
    forged = msgspec.structs.replace(item, proof=item.proof[:-1] + bytes((item.proof[-1] ^ 1,)))
    assert recorded.ask(forged) == []


def test_what_a_key_store_has_to_do_first_is_written_down_when_it_is_done(
    recorded: Recorded, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The request comes again with the answer, and is one use."""

    def ordering(size: int) -> bytearray:
        raise KeyStoreRequired(b"order")

    item = recorded.item("GenerateDataKey", {"KeyId": recorded.keys[0], "KeySpec": "AES_256"}, 0)
    with monkeypatch.context() as first:
        first.setattr(recorded.domain.hosts[0].module.vault, "generate_random", ordering)
        assert recorded.ask(item) == []
    assert [entry.use.id for entry in recorded.ask(item)] == [get_proof_id(item.proof)]


def test_each_key_has_its_own_context(recorded: Recorded) -> None:
    """ReEncrypt opens with one and seals with the other."""
    (outcome,) = recorded.front_end.submit(recorded.encrypt(EncryptionContext=BLUE))
    members = {
        "CiphertextBlob": json.loads(bytes(outcome.body))["CiphertextBlob"],
        "SourceEncryptionContext": BLUE,
        "DestinationKeyId": recorded.keys[1],
        "DestinationEncryptionContext": RED,
    }
    (entry,) = recorded.ask(recorded.item("ReEncrypt", members, 0, 1))
    assert (entry.keys, entry.use.contexts) == (tuple(recorded.arns), (BLUE, RED))


def test_a_key_that_is_made_is_named(recorded: Recorded) -> None:
    """Nobody asked for it by its name, for it had none."""
    (entry,) = recorded.ask(recorded.item("CreateKey", {}))
    (made,) = set(recorded.front_end.records) - set(recorded.keys)
    assert (entry.keys, entry.use.contexts) == ((key_arn(REGION, ACCOUNT, made),), ())


def test_a_page_of_keys_names_none(recorded: Recorded) -> None:
    """Whoever lists what there is has used no key."""
    principal = f"arn:aws:iam::{ACCOUNT}:user/clerk"
    grant = {"KeyId": recorded.keys[0], "GranteePrincipal": principal, "RetiringPrincipal": principal}
    recorded.ask(recorded.item("CreateGrant", grant | {"Operations": ["Encrypt"]}, 0))
    (entry,) = recorded.ask(recorded.item("ListRetirableGrants", {"RetiringPrincipal": principal}, 0))
    assert (entry.keys, entry.use.code) == ((), "")


def test_a_batch_is_one_use_with_what_each_item_was(recorded: Recorded) -> None:
    """The encryption context of each item, and the error of each that failed."""
    item = {"Plaintext": "QQ=="}
    sent = [item | {"EncryptionContext": BLUE}, item, item | {"EncryptionContext": {"x": "x" * 9000}}]
    (entry,) = recorded.ask(recorded.item("Keystead.EncryptBatch", {"KeyId": recorded.keys[0], "Items": sent}, 0))
    assert (entry.keys, entry.use.contexts) == ((recorded.arns[0],), (BLUE, {}, {}))
    assert entry.use.code == "ValidationException (items 3)"
    event = build_cloudtrail_event(entry)
    assert (event.event_name, event.error_code) == ("Keystead.EncryptBatch", "ValidationException (items 3)")
    assert event.request_parameters == {"encryptionContexts": (BLUE, {}, {})}


def test_a_batch_for_several_keys_is_a_use_of_each(recorded: Recorded) -> None:
    """Whoever looks for the uses of a key finds the contexts of its own items, and which of them failed."""
    sent = [
        {"Plaintext": "QQ==", "KeyId": recorded.keys[key], "EncryptionContext": context}
        for key, context in ((0, BLUE), (1, {"x": "x" * 9000}), (0, RED), (1, RED))
    ]
    entries = recorded.ask(recorded.item("Keystead.EncryptBatch", {"Items": sent}, 0, 1))
    assert [(entry.keys, entry.use.contexts, entry.use.code) for entry in entries] == [
        ((recorded.arns[0],), (BLUE, RED), ""),
        ((recorded.arns[1],), ({}, RED), "ValidationException (items 1)"),
    ]
    assert len({entry.use.id for entry in entries}) == 1
