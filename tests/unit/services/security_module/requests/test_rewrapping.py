"""Rewrapping records in a real module: same content, newest domain key, only for the coordinator."""

import json
from collections.abc import Callable
from dataclasses import dataclass

import msgspec
import pytest

from keystead.core.domain.change_request import AddDomainKey, RetireDomainKey
from keystead.core.keys.metadata import KeyMetadata, decode_metadata, encode_metadata
from keystead.core.keys.record import KeyChange, KeyRecord, apply_key_change
from keystead.core.protocols.module_session.messages import AttachResponse, ErrorResponse
from keystead.core.protocols.module_session.rewrapping import (
    MAX_RECORDS_PER_REWRAP_REQUEST,
    KeyRewrapResult,
    WrappedKeyRecord,
    decode_domain_key_usage_response,
    decode_rewrap_response,
    encode_domain_key_usage_request,
    encode_rewrap_request,
)
from keystead.core.tokens.envelope import read_domain_key_id
from keystead.errors import FormatError, MayNotRewrap, RecordError
from keystead.identifiers import DomainKeyId, KeyId
from keystead.primitives.digest import sha256
from tests.simulators.modules import FrontEnd, ModuleDomain, OperatorPeer

PLAINTEXT = "YXR0YWNrIGF0IGRhd24="


@dataclass
class Rotation:
    """A domain during a rotation: its key was created, used and rotated before the new domain key was added."""

    domain: ModuleDomain
    front_end: FrontEnd
    carrier: OperatorPeer
    key: KeyId
    blob: str
    old: DomainKeyId
    new: DomainKeyId

    @property
    def record(self) -> KeyRecord:
        """The key's stored record."""
        return self.front_end.records[self.key]

    @property
    def wrapped_record(self) -> WrappedKeyRecord:
        """The parts that the coordinator sends."""
        return WrappedKeyRecord(self.record.head, self.record.tokens)

    def decrypt_metadata(self) -> KeyMetadata:
        """The decrypted metadata record."""
        return decode_metadata(self.domain.hosts[0].module.vault.decrypt_metadata(self.record.head))

    def send_request(self, content: bytes) -> bytes | ErrorResponse:
        """Return the module's response to the coordinator."""
        return self.carrier.exchange(self.carrier.connection.seal_request(content))

    def rewrap(self, *records: WrappedKeyRecord) -> tuple[KeyRewrapResult, ...]:
        """Return the outcomes."""
        answer = self.send_request(encode_rewrap_request(records))
        assert isinstance(answer, bytes), answer
        return decode_rewrap_response(answer).outcomes

    def apply(self, change: KeyChange) -> None:
        """Store the rewrapped record."""
        self.front_end.records[self.key] = apply_key_change(self.record, change)

    def change_metadata(self, **fields: object) -> None:
        """Change the metadata record, sealed under the old domain key."""
        module = self.domain.hosts[0].module
        metadata = msgspec.structs.replace(self.decrypt_metadata(), **fields)
        current = module.membership.installed_domain
        module.domain_keys.replace_keys(current.keys, self.old, frozenset())
        sealed = module.vault.encrypt_metadata(encode_metadata(metadata))
        module.domain_keys.replace_keys(current.keys, self.new, frozenset())
        self.front_end.records[self.key] = msgspec.structs.replace(self.record, head=sealed.head)

    def update_description(self) -> None:
        """Change the key with a customer's request."""
        body = json.dumps({"KeyId": self.key, "Description": "x"}).encode()
        assert self.front_end.submit_one("UpdateKeyDescription", body, self.record).code == ""

    def can_decrypt(self) -> bool:
        """Whether the module decrypts a ciphertext from before the rotation."""
        answer = self.front_end.call_successfully("Decrypt", {"CiphertextBlob": self.blob}, self.record)
        return bool(answer["Plaintext"] == PLAINTEXT)


def connect_with_session(domain: ModuleDomain, name: str) -> OperatorPeer:
    """Return an operator's connection with a session."""
    session = domain.negotiate_session(name)
    peer = domain.hosts[0].connect_operator()
    assert isinstance(peer.attach(session, domain.randomness.generate_bytes(16)), AttachResponse)
    return peer


@pytest.fixture
def rotation() -> Rotation:
    """A new domain with one module, during a rotation."""
    domain = ModuleDomain(1).install_domain_key()
    front_end = FrontEnd(domain)
    key = front_end.create()
    blob = front_end.call_successfully("Encrypt", {"KeyId": key, "Plaintext": PLAINTEXT}, front_end.records[key])[
        "CiphertextBlob"
    ]
    front_end.call_successfully("RotateKeyOnDemand", {"KeyId": key}, front_end.records[key])
    old = domain.state.newest_key_id
    domain.install(domain.propose(AddDomainKey()))
    return Rotation(
        domain, front_end, connect_with_session(domain, "carrier"), key, blob, old, domain.state.newest_key_id
    )


def list_domain_keys(record: KeyRecord) -> set[DomainKeyId]:
    """Return the domain keys that a record is sealed under."""
    tokens = {read_domain_key_id(token) for token in record.tokens.values()}
    return tokens | {read_domain_key_id(record.head)}


def test_the_whole_key_is_rewrapped(rotation: Rotation) -> None:
    """The metadata record and all tokens are rewrapped. In the metadata, only the tokens' digests change."""
    before, metadata = rotation.record, rotation.decrypt_metadata()
    assert list_domain_keys(before) == {rotation.old}
    (outcome,) = rotation.rewrap(rotation.wrapped_record)
    assert outcome.change is not None
    assert outcome.change.replaces == sha256(before.head)
    assert outcome.change.attachments == {}
    rotation.apply(outcome.change)
    assert list_domain_keys(rotation.record) == {rotation.new}
    after = rotation.decrypt_metadata()
    digests = [sha256(rotation.record.tokens[number]) for number in (1, 2)]
    assert [version.token for version in after.versions] == digests
    versions = tuple(
        msgspec.structs.replace(now, token=then.token)
        for now, then in zip(after.versions, metadata.versions, strict=True)
    )
    assert msgspec.structs.replace(after, versions=versions) == metadata
    assert after.generation == metadata.generation
    assert rotation.can_decrypt()


def test_a_response_has_the_number_of_customers_requests(rotation: Rotation) -> None:
    """The response counts the customers' requests since the previous frame, and has no details of them."""

    def meanwhile() -> int:
        answer = rotation.send_request(encode_rewrap_request((rotation.wrapped_record,)))
        assert isinstance(answer, bytes)
        return decode_rewrap_response(answer).customer_request_count

    rotation.front_end.announce_written_metadata(rotation.record.head)
    assert meanwhile() > 0
    assert meanwhile() == 0
    assert rotation.can_decrypt()
    rotation.update_description()
    assert (meanwhile(), meanwhile()) == (2, 0)


def test_keys_work_under_both_domain_keys(rotation: Rotation) -> None:
    """New objects are sealed only under the new one."""
    assert rotation.can_decrypt()
    rotation.update_description()
    assert read_domain_key_id(rotation.record.head) == rotation.new
    assert list_domain_keys(rotation.record) == {rotation.old, rotation.new}
    assert rotation.can_decrypt()
    fresh = rotation.front_end.create()
    assert list_domain_keys(rotation.front_end.records[fresh]) == {rotation.new}


def test_a_partly_rewrapped_key_is_completed(rotation: Rotation) -> None:
    """A customer's change during the rotation rewrapped only the metadata record."""
    rotation.update_description()
    (outcome,) = rotation.rewrap(rotation.wrapped_record)
    assert outcome.change is not None
    rotation.apply(outcome.change)
    assert list_domain_keys(rotation.record) == {rotation.new}
    assert rotation.can_decrypt()


def test_a_rewrapped_key_is_not_written_again(rotation: Rotation) -> None:
    (outcome,) = rotation.rewrap(rotation.wrapped_record)
    assert outcome.change is not None
    rotation.apply(outcome.change)
    assert rotation.rewrap(rotation.wrapped_record) == (KeyRewrapResult(),)


def test_the_tokens_of_a_key_marked_for_shredding_are_left_behind(rotation: Rotation) -> None:
    """The metadata record is rewrapped, so that the key's state remains readable."""
    rotation.change_metadata(shredded=1)
    tokens, metadata = rotation.record.tokens, rotation.decrypt_metadata()
    (outcome,) = rotation.rewrap(rotation.wrapped_record)
    assert outcome.left_behind
    assert outcome.change is not None
    assert outcome.change.tokens == ()
    rotation.apply(outcome.change)
    assert rotation.record.tokens == tokens
    assert rotation.decrypt_metadata() == metadata
    assert read_domain_key_id(rotation.record.head) == rotation.new
    assert rotation.rewrap(rotation.wrapped_record) == (KeyRewrapResult(left_behind=True),)


def _corrupt_metadata(resting: WrappedKeyRecord) -> WrappedKeyRecord:
    return WrappedKeyRecord(resting.head[:-1] + bytes((resting.head[-1] ^ 1,)), resting.tokens)


def _remove_one_token(resting: WrappedKeyRecord) -> WrappedKeyRecord:
    return WrappedKeyRecord(resting.head, {1: resting.tokens[1]})


def _swap_tokens(resting: WrappedKeyRecord) -> WrappedKeyRecord:
    return WrappedKeyRecord(resting.head, {1: resting.tokens[2], 2: resting.tokens[1]})


def _remove_all_tokens(resting: WrappedKeyRecord) -> WrappedKeyRecord:
    return WrappedKeyRecord(resting.head, {})


@pytest.mark.parametrize("spoil", [_corrupt_metadata, _remove_one_token, _swap_tokens, _remove_all_tokens])
def test_an_invalid_record_does_not_affect_the_others_in_its_frame(
    rotation: Rotation, spoil: Callable[[WrappedKeyRecord], WrappedKeyRecord]
) -> None:
    """Whatever a malicious coordinator or repository changes, the record is refused and the others are rewrapped."""
    bad, good = rotation.rewrap(spoil(rotation.wrapped_record), rotation.wrapped_record)
    assert bad == KeyRewrapResult(refusal_number=RecordError.number)
    assert good.change is not None


def test_a_record_under_an_unknown_domain_key_is_refused(rotation: Rotation) -> None:
    """An example is a record of another domain."""
    head = rotation.record.head
    (outcome,) = rotation.rewrap(WrappedKeyRecord(head[:2] + bytes(16) + head[18:], rotation.record.tokens))
    assert outcome.refusal_number == RecordError.number


@pytest.mark.parametrize("name", ["front-end", "voucher", "officer"])
@pytest.mark.parametrize("what", [encode_domain_key_usage_request, lambda: encode_rewrap_request(())])
def test_only_the_coordinator_may_rewrap(rotation: Rotation, name: str, what: Callable[[], bytes]) -> None:
    """Other operators get MayNotRewrap, and the connection closes."""
    peer = connect_with_session(rotation.domain, name)
    answer = peer.exchange(peer.connection.seal_request(what()))
    assert isinstance(answer, ErrorResponse)
    assert answer.number == MayNotRewrap.number


def test_prepared_domain_keys_are_dropped_after_a_frame(rotation: Rotation) -> None:
    """The cryptography library holds prepared keys in its own memory."""
    domain_keys = rotation.domain.hosts[0].module.domain_keys
    before = dict(domain_keys.operation_counts)
    rotation.rewrap(rotation.wrapped_record)
    assert domain_keys.operation_counts != before
    assert vars(domain_keys)["_prepared"] == {}


def test_too_many_records_are_refused(rotation: Rotation) -> None:
    """A frame must not block the module for long."""
    answer = rotation.send_request(
        encode_rewrap_request((rotation.wrapped_record,) * (MAX_RECORDS_PER_REWRAP_REQUEST + 1))
    )
    assert isinstance(answer, ErrorResponse)
    assert answer.number == FormatError.number


@pytest.mark.parametrize("content", [b"\x02", b"\x02\x91", b"\x02\x91\x90\x00", b"\x03\x90", b"\x04\x90"])
def test_malformed_requests_are_refused(rotation: Rotation, content: bytes) -> None:
    """The requests are truncated, have trailing bytes, or are of an unknown kind."""
    answer = rotation.send_request(content)
    assert isinstance(answer, ErrorResponse)
    assert answer.number == FormatError.number


def test_operations_are_counted_by_domain_key(rotation: Rotation) -> None:
    """Opening one token adds one."""

    def counted() -> dict[bytes, int]:
        answer = rotation.send_request(encode_domain_key_usage_request())
        assert isinstance(answer, bytes)
        return {one.domain_key: one.operations for one in decode_domain_key_usage_response(answer).usages}

    rotation.can_decrypt()  # records the use of an older version, which the next request reads
    rotation.can_decrypt()
    before = counted()
    rotation.can_decrypt()
    after = counted()
    assert after[rotation.old] == before[rotation.old] + 1
    assert after.get(rotation.new, 0) == before.get(rotation.new, 0)


def test_records_under_a_retired_domain_key_are_refused_and_counted(rotation: Rotation) -> None:
    """This applies to the coordinator's requests as well as to those of customers."""
    rotation.domain.install(rotation.domain.propose(RetireDomainKey(rotation.old)))
    rotation.carrier = connect_with_session(rotation.domain, "carrier")
    (outcome,) = rotation.rewrap(rotation.wrapped_record)
    assert outcome.refusal_number == RecordError.number
    answer = rotation.send_request(encode_domain_key_usage_request())
    assert isinstance(answer, bytes)
    assert {one.domain_key: one.refusals for one in decode_domain_key_usage_response(answer).usages}[rotation.old] == 1
