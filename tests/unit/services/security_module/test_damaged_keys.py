"""Removing damaged parts of a key's record: only by quorum, and never an intact part."""

import base64
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from keystead.core.domain.change_request import AddDomainKey, DamagedKey, DiscardDamagedKeys, RetireDomainKey
from keystead.core.format_level import PermittedFormatLevel
from keystead.core.keys.record import KeyRecord
from keystead.core.protocols.aws_json.extension import REINSTATE_KEY_OPERATION, SUSPEND_KEY_OPERATION
from keystead.core.protocols.module_session.messages import (
    DiscardDamage,
    DiscardDamageResponse,
    ErrorResponse,
    FindDamage,
    FindDamageResponse,
    Response,
    UseFormatLevel,
)
from keystead.errors import (
    NeedsHigherLevel,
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
from tests.simulators.fixed_rsa_keys import check_once, private_key, public_key
from tests.simulators.modules import ACCOUNT, REGION, SHREDDABLE_POLICY, FrontEnd, ModuleDomain

PLAIN = "YXR0YWNrIGF0IGRhd24="


class Keeping:
    """A key with two versions, whose first token is damaged in the repository."""

    def __init__(self) -> None:
        self.domain = ModuleDomain(2).with_key()
        self.front = FrontEnd(self.domain)
        self.key = self.front.create(Policy=SHREDDABLE_POLICY)
        self.arn = key_arn(REGION, ACCOUNT, self.key)
        self.blobs = [self.encrypted()]
        self.do("RotateKeyOnDemand")
        self.blobs.append(self.encrypted())
        self.whole = self.record
        self.front.records[self.key] = damaged(self.whole, 1)

    @property
    def record(self) -> KeyRecord:
        """The stored record."""
        return self.front.records[self.key]

    def do(self, operation: str, **members: Any) -> dict[str, Any]:
        """Perform an operation on the key that must succeed."""
        return self.front.answer(operation, {"KeyId": self.key} | members, self.record)

    def encrypted(self) -> str:
        """Encrypt with the newest version."""
        blob: str = self.do("Encrypt", Plaintext=PLAIN)["CiphertextBlob"]
        return blob

    def refusal(self) -> int:
        """Return why the record cannot be rewrapped; 0 if it can."""
        return self.domain.rewrapped(self.record).refusal_number

    def found(self, host: int = 0) -> Response:
        """Ask a module what is damaged."""
        return self.domain.hosts[host].call(FindDamage(replace(self.record, attachments={})))

    def approved(self, *versions: int, key: str = "", signer: str = "officer") -> bytes:
        """Return a signed request."""
        return self.domain.approved(DiscardDamagedKeys((DamagedKey(key or self.arn, versions),)), signer)

    def discard(self, approved: bytes, key: str = "") -> Response:
        """Remove the damage, and store the changed record."""
        record = replace(self.record, attachments={})
        answer = self.domain.hosts[0].call(DiscardDamage(approved, key or self.arn, record))
        if isinstance(answer, DiscardDamageResponse) and answer.change is not None:
            self.front.apply(answer.change)
        return answer


def damaged(record: KeyRecord, version: int) -> KeyRecord:
    """Return the record with a changed byte in a token."""
    token = record.tokens[version]
    return replace(record, tokens=record.tokens | {version: token[:-1] + bytes((token[-1] ^ 1,))})


def lost_head(record: KeyRecord) -> KeyRecord:
    """Return the record with a changed byte in its metadata record."""
    return replace(record, head=record.head[:-1] + bytes((record.head[-1] ^ 1,)))


@pytest.fixture
def keeping() -> Keeping:
    """A domain with a damaged record."""
    return Keeping()


def test_a_rotation_continues_without_the_damaged_version(keeping: Keeping) -> None:
    """The other version works as before. A request for the lost one gets an error."""
    assert keeping.refusal() == RecordError.number
    assert keeping.found() == FindDamageResponse(keeping.arn, (1,))
    assert isinstance(keeping.discard(keeping.approved(1)), DiscardDamageResponse)
    assert keeping.record.tokens.keys() == {2}
    for _ in range(2):
        keeping.domain.change(AddDomainKey())
        keeping.front = moved(keeping)
        assert keeping.do("Decrypt", CiphertextBlob=keeping.blobs[1])["Plaintext"] == PLAIN
    outcome = keeping.front.single("Decrypt", f'{{"CiphertextBlob": "{keeping.blobs[0]}"}}'.encode(), keeping.record)
    assert outcome.code == "KMSInvalidStateException"
    assert keeping.found() == FindDamageResponse(keeping.arn, ())


def moved(keeping: Keeping) -> FrontEnd:
    """Rewrap the record, and return a front end with a session under the newest domain key."""
    outcome = keeping.domain.rewrapped(keeping.record)
    assert outcome.change is not None
    front = FrontEnd(keeping.domain)
    front.records = keeping.front.records
    keeping.front.records[keeping.key] = replace(
        keeping.record,
        head=outcome.change.head,
        tokens=keeping.record.tokens | {one.version: one.token for one in outcome.change.tokens},
    )
    return front


def test_a_record_without_a_version_needs_a_new_format_level(keeping: Keeping) -> None:
    """Version 0.1.0 would take it for an altered record."""
    keeping.domain.hosts[0].module.vault.permitted_level = before = PermittedFormatLevel()
    before.raise_to(1)
    refused = keeping.discard(keeping.approved(1))
    assert isinstance(refused, ErrorResponse)
    assert refused.number == NeedsHigherLevel.number
    keeping.domain.hosts[0].call(UseFormatLevel(2))
    assert isinstance(keeping.discard(keeping.approved(1)), DiscardDamageResponse)


def test_a_lost_newest_version_is_replaced(keeping: Keeping) -> None:
    """Until then the key does not encrypt, not even with an older version."""
    keeping.front.records[keeping.key] = damaged(keeping.whole, 2)
    keeping.discard(keeping.approved(2))
    body = f'{{"KeyId": "{keeping.key}", "Plaintext": "{PLAIN}"}}'.encode()
    assert keeping.front.single("Encrypt", body, keeping.record).code == "KMSInvalidStateException"
    keeping.do("RotateKeyOnDemand")
    assert keeping.do("Decrypt", CiphertextBlob=keeping.encrypted())["Plaintext"] == PLAIN
    assert keeping.do("Decrypt", CiphertextBlob=keeping.blobs[0])["Plaintext"] == PLAIN


def test_intact_parts_are_kept(keeping: Keeping) -> None:
    """The coordinator may have reported false damage, or a backup was restored."""
    keeping.front.records[keeping.key] = keeping.whole
    assert keeping.discard(keeping.approved(1, 2)) == DiscardDamageResponse(None)
    assert keeping.discard(keeping.approved()) == DiscardDamageResponse(None)


def test_a_key_without_its_metadata_is_lost(keeping: Keeping) -> None:
    """The quorum must have approved the loss of the whole key."""
    keeping.front.records[keeping.key] = lost_head(keeping.whole)
    assert keeping.found() == FindDamageResponse(None)
    assert keeping.discard(keeping.approved()) == DiscardDamageResponse(None, is_lost=True)
    answer = keeping.discard(keeping.approved(1, 2))
    assert isinstance(answer, ErrorResponse)
    assert answer.number == StateMismatch.number


def _another_key(keeping: Keeping) -> Response:
    other = key_arn(REGION, ACCOUNT, keeping.front.create())
    return keeping.discard(keeping.approved(1, key=other))


def _the_record_of_another(keeping: Keeping) -> Response:
    other = key_arn(REGION, ACCOUNT, keeping.front.create())
    return keeping.discard(keeping.approved(1, key=other), other)


def _of_another_state(keeping: Keeping) -> Response:
    approved = keeping.approved(1)
    keeping.domain.change(AddDomainKey())
    return keeping.discard(approved)


def _too_late(keeping: Keeping) -> Response:
    approved = keeping.approved(1)
    keeping.domain.clock.time += 3_600_001
    return keeping.discard(approved)


def _under_a_retired_domain_key(keeping: Keeping) -> Response:
    old = keeping.domain.state.newest_key_id
    keeping.domain.change(AddDomainKey())
    keeping.domain.change(RetireDomainKey(old))
    assert keeping.found() == ErrorResponse(RetiredKey.number, "sealed under a domain key that is retired")
    return keeping.discard(keeping.approved())


@pytest.mark.parametrize(
    ("attempt", "refusal"),
    [
        (lambda keeping: keeping.discard(keeping.approved(1, signer="carrier")), NotPermitted),
        (lambda keeping: keeping.discard(keeping.approved(2)), StateMismatch),
        (lambda keeping: keeping.discard(keeping.domain.approved(AddDomainKey())), StateMismatch),
        (_another_key, StateMismatch),
        (_the_record_of_another, RecordError),
        (_of_another_state, WrongPredecessor),
        (_too_late, RequestExpired),
        (_under_a_retired_domain_key, RetiredKey),
    ],
)
def test_nothing_is_removed_without_a_quorum(
    keeping: Keeping, attempt: Callable[[Keeping], Response], refusal: type[Refusal]
) -> None:
    """Nor with an expired request, for another key, or because the domain key is retired."""
    before = keeping.record
    answer = attempt(keeping)
    assert isinstance(answer, ErrorResponse)
    assert answer.number == refusal.number
    assert keeping.record == before


def test_tokens_of_a_shredded_key_are_not_rewrapped(keeping: Keeping) -> None:
    """The rotation leaves them behind."""
    keeping.front.records[keeping.key] = keeping.whole
    keeping.do("Keystead.ShredKey")
    whole = keeping.record
    keeping.front.records[keeping.key] = damaged(whole, 1)
    keeping.domain.change(AddDomainKey())
    keeping.discard(keeping.approved(1))
    assert keeping.record.tokens == {2: whole.tokens[2]}
    assert keeping.domain.rewrapped(keeping.record).left_behind


def test_a_key_without_a_lost_version_can_be_suspended(keeping: Keeping, monkeypatch: pytest.MonkeyPatch) -> None:
    """And reinstated."""
    monkeypatch.setattr(private_keys, "validate_material", check_once)
    keeping.discard(keeping.approved(1))
    keeping.do(SUSPEND_KEY_OPERATION, PublicKey=base64.b64encode(public_key()).decode())
    keeping.do(REINSTATE_KEY_OPERATION, PrivateKey=base64.b64encode(private_key()).decode())
    assert keeping.do("Decrypt", CiphertextBlob=keeping.blobs[1])["Plaintext"] == PLAIN
