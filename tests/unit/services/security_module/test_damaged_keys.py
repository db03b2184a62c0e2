"""Removing damaged parts of a key's record: only by quorum, and never an intact part."""

import base64
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from keystead.core.audit.events import build_cloudtrail_event
from keystead.core.audit.reading import TrailReader
from keystead.core.domain.change_request import AddDomainKey, DamagedKey, DiscardDamagedKeys, RetireDomainKey
from keystead.core.keys.record import KeyRecord
from keystead.core.protocols.aws_json.extension import REINSTATE_KEY_OPERATION, SUSPEND_KEY_OPERATION
from keystead.core.protocols.module_session.messages import (
    DamagedKeyPartsResponse,
    DiscardDamage,
    ErrorResponse,
    FindDamage,
    RepairedKeyRecordResponse,
    Response,
)
from keystead.errors import (
    NotPermitted,
    RecordError,
    Refusal,
    RequestExpired,
    RetiredKey,
    StateMismatch,
    WrongPredecessor,
)
from keystead.identifiers import key_arn
from keystead.primitives import private_keys
from tests.simulators.fixed_rsa_keys import check_once, load_fixed_private_key, load_fixed_public_key
from tests.simulators.modules import ACCOUNT, REGION, SHREDDABLE_POLICY, FrontEnd, ModuleDomain

PLAINTEXT = "YXR0YWNrIGF0IGRhd24="


class DamagedKeyScenario:
    """A key with two versions, whose first token is damaged in the repository."""

    def __init__(self) -> None:
        self.domain = ModuleDomain(2).install_domain_key()
        self.front = FrontEnd(self.domain)
        self.key = self.front.create(Policy=SHREDDABLE_POLICY)
        self.arn = key_arn(REGION, ACCOUNT, self.key)
        self.blobs = [self.encrypt()]
        self.execute("RotateKeyOnDemand")
        self.blobs.append(self.encrypt())
        self.whole = self.record
        self.front.records[self.key] = corrupt_token(self.whole, 1)

    @property
    def record(self) -> KeyRecord:
        """The stored record."""
        return self.front.records[self.key]

    def execute(self, operation: str, **members: Any) -> dict[str, Any]:
        """Perform an operation on the key that must succeed."""
        return self.front.call_successfully(operation, {"KeyId": self.key} | members, self.record)

    def encrypt(self) -> str:
        """Encrypt with the newest version."""
        blob: str = self.execute("Encrypt", Plaintext=PLAINTEXT)["CiphertextBlob"]
        return blob

    def get_rewrap_refusal(self) -> int:
        """Return why the record cannot be rewrapped; 0 if it can."""
        return self.domain.rewrap_record(self.record).refusal_number

    def find_damage(self, host: int = 0) -> Response:
        """Ask a module what is damaged."""
        return self.domain.hosts[host].call(FindDamage(replace(self.record, attachments={})))

    def make_approved_request(self, *versions: int, key: str = "", signer: str = "officer") -> bytes:
        """Return a signed request."""
        return self.domain.make_approved_request(DiscardDamagedKeys((DamagedKey(key or self.arn, versions),)), signer)

    def discard(self, approved: bytes, key: str = "") -> Response:
        """Remove the damage, and store the changed record."""
        record = replace(self.record, attachments={})
        answer = self.domain.hosts[0].call(DiscardDamage(approved, key or self.arn, record))
        if isinstance(answer, RepairedKeyRecordResponse) and answer.change is not None:
            self.front.apply(answer.change)
        return answer


def corrupt_token(record: KeyRecord, version: int) -> KeyRecord:
    """Return the record with a changed byte in a token."""
    token = record.tokens[version]
    return replace(record, tokens=record.tokens | {version: token[:-1] + bytes((token[-1] ^ 1,))})


def corrupt_metadata(record: KeyRecord) -> KeyRecord:
    """Return the record with a changed byte in its metadata record."""
    return replace(record, head=record.head[:-1] + bytes((record.head[-1] ^ 1,)))


@pytest.fixture
def damage_scenario() -> DamagedKeyScenario:
    """A domain with a damaged record."""
    return DamagedKeyScenario()


def test_a_rotation_continues_without_the_damaged_version(damage_scenario: DamagedKeyScenario) -> None:
    """The other version works as before. A request for the lost one gets an error."""
    assert damage_scenario.get_rewrap_refusal() == RecordError.number
    assert damage_scenario.find_damage() == DamagedKeyPartsResponse(damage_scenario.arn, (1,))
    assert isinstance(damage_scenario.discard(damage_scenario.make_approved_request(1)), RepairedKeyRecordResponse)
    assert damage_scenario.record.tokens.keys() == {2}
    for _ in range(2):
        damage_scenario.domain.change(AddDomainKey())
        damage_scenario.front = rewrap_and_reconnect(damage_scenario)
        assert damage_scenario.execute("Decrypt", CiphertextBlob=damage_scenario.blobs[1])["Plaintext"] == PLAINTEXT
    outcome = damage_scenario.front.submit_one(
        "Decrypt", f'{{"CiphertextBlob": "{damage_scenario.blobs[0]}"}}'.encode(), damage_scenario.record
    )
    assert outcome.code == "KMSInvalidStateException"
    assert damage_scenario.find_damage() == DamagedKeyPartsResponse(damage_scenario.arn, ())


def rewrap_and_reconnect(keeping: DamagedKeyScenario) -> FrontEnd:
    """Rewrap the record, and return a front end with a session under the newest domain key."""
    outcome = keeping.domain.rewrap_record(keeping.record)
    assert outcome.change is not None
    front = FrontEnd(keeping.domain)
    front.records = keeping.front.records
    keeping.front.records[keeping.key] = replace(
        keeping.record,
        head=outcome.change.head,
        tokens=keeping.record.tokens | {one.version: one.token for one in outcome.change.tokens},
    )
    return front


def test_a_lost_newest_version_is_replaced(damage_scenario: DamagedKeyScenario) -> None:
    """Until then, the key refuses to encrypt, even with an older version."""
    damage_scenario.front.records[damage_scenario.key] = corrupt_token(damage_scenario.whole, 2)
    damage_scenario.discard(damage_scenario.make_approved_request(2))
    body = f'{{"KeyId": "{damage_scenario.key}", "Plaintext": "{PLAINTEXT}"}}'.encode()
    assert damage_scenario.front.submit_one("Encrypt", body, damage_scenario.record).code == "KMSInvalidStateException"
    damage_scenario.execute("RotateKeyOnDemand")
    assert damage_scenario.execute("Decrypt", CiphertextBlob=damage_scenario.encrypt())["Plaintext"] == PLAINTEXT
    assert damage_scenario.execute("Decrypt", CiphertextBlob=damage_scenario.blobs[0])["Plaintext"] == PLAINTEXT


def test_intact_parts_are_kept(damage_scenario: DamagedKeyScenario) -> None:
    """The coordinator may have reported false damage, or a backup was restored."""
    damage_scenario.front.records[damage_scenario.key] = damage_scenario.whole
    assert damage_scenario.discard(damage_scenario.make_approved_request(1, 2)) == RepairedKeyRecordResponse(None)
    assert damage_scenario.discard(damage_scenario.make_approved_request()) == RepairedKeyRecordResponse(None)


def test_a_key_without_its_metadata_is_lost(damage_scenario: DamagedKeyScenario) -> None:
    """The quorum must have approved the loss of the whole key."""
    damage_scenario.front.records[damage_scenario.key] = corrupt_metadata(damage_scenario.whole)
    assert damage_scenario.find_damage() == DamagedKeyPartsResponse(None)
    assert damage_scenario.discard(damage_scenario.make_approved_request()) == RepairedKeyRecordResponse(
        None, is_lost=True
    )
    answer = damage_scenario.discard(damage_scenario.make_approved_request(1, 2))
    assert isinstance(answer, ErrorResponse)
    assert answer.number == StateMismatch.number


def _discard_with_approval_for_another_key(keeping: DamagedKeyScenario) -> Response:
    other = key_arn(REGION, ACCOUNT, keeping.front.create())
    return keeping.discard(keeping.make_approved_request(1, key=other))


def _discard_with_record_of_another_key(keeping: DamagedKeyScenario) -> Response:
    other = key_arn(REGION, ACCOUNT, keeping.front.create())
    return keeping.discard(keeping.make_approved_request(1, key=other), other)


def _discard_after_domain_change(keeping: DamagedKeyScenario) -> Response:
    approved = keeping.make_approved_request(1)
    keeping.domain.change(AddDomainKey())
    return keeping.discard(approved)


def _discard_with_expired_approval(keeping: DamagedKeyScenario) -> Response:
    approved = keeping.make_approved_request(1)
    keeping.domain.clock.time += 3_600_001
    return keeping.discard(approved)


def _discard_under_retired_domain_key(keeping: DamagedKeyScenario) -> Response:
    old = keeping.domain.state.newest_key_id
    keeping.domain.change(AddDomainKey())
    keeping.domain.change(RetireDomainKey(old))
    assert keeping.find_damage() == ErrorResponse(RetiredKey.number, "sealed under a domain key that is retired")
    return keeping.discard(keeping.make_approved_request())


@pytest.mark.parametrize(
    ("attempt", "refusal"),
    [
        (lambda keeping: keeping.discard(keeping.make_approved_request(1, signer="carrier")), NotPermitted),
        (lambda keeping: keeping.discard(keeping.make_approved_request(2)), StateMismatch),
        (lambda keeping: keeping.discard(keeping.domain.make_approved_request(AddDomainKey())), StateMismatch),
        (_discard_with_approval_for_another_key, StateMismatch),
        (_discard_with_record_of_another_key, RecordError),
        (_discard_after_domain_change, WrongPredecessor),
        (_discard_with_expired_approval, RequestExpired),
        (_discard_under_retired_domain_key, RetiredKey),
    ],
)
def test_nothing_is_removed_without_a_quorum(
    damage_scenario: DamagedKeyScenario, attempt: Callable[[DamagedKeyScenario], Response], refusal: type[Refusal]
) -> None:
    """An expired request, a request for another key, and a retired domain key do not allow a removal either."""
    before = damage_scenario.record
    answer = attempt(damage_scenario)
    assert isinstance(answer, ErrorResponse)
    assert answer.number == refusal.number
    assert damage_scenario.record == before


def test_tokens_of_a_shredded_key_are_not_rewrapped(damage_scenario: DamagedKeyScenario) -> None:
    """The rotation leaves them behind."""
    damage_scenario.front.records[damage_scenario.key] = damage_scenario.whole
    damage_scenario.execute("Keystead.ShredKey")
    whole = damage_scenario.record
    damage_scenario.front.records[damage_scenario.key] = corrupt_token(whole, 1)
    damage_scenario.domain.change(AddDomainKey())
    damage_scenario.discard(damage_scenario.make_approved_request(1))
    assert damage_scenario.record.tokens == {2: whole.tokens[2]}
    assert damage_scenario.domain.rewrap_record(damage_scenario.record).left_behind


def test_a_key_without_a_lost_version_can_be_suspended(
    damage_scenario: DamagedKeyScenario, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The key can also be reinstated afterwards."""
    monkeypatch.setattr(private_keys, "validate_material", check_once)
    damage_scenario.discard(damage_scenario.make_approved_request(1))
    damage_scenario.execute(SUSPEND_KEY_OPERATION, PublicKey=base64.b64encode(load_fixed_public_key()).decode())
    damage_scenario.execute(REINSTATE_KEY_OPERATION, PrivateKey=base64.b64encode(load_fixed_private_key()).decode())
    assert damage_scenario.execute("Decrypt", CiphertextBlob=damage_scenario.blobs[1])["Plaintext"] == PLAINTEXT


def test_the_audit_trail_names_who_approved_a_discard() -> None:
    scenario = DamagedKeyScenario()
    scenario.discard(scenario.make_approved_request(1))
    *_, entry = TrailReader().read(scenario.domain.hosts[0].log.read(1))
    approvers = build_cloudtrail_event(entry).additional_event_data.approving_operators
    assert (entry.keys, list(approvers.values())) == ((scenario.arn,), ["officer"])
