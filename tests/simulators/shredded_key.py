"""A domain with one shredded key, to test shredding receipts."""

import json
from collections.abc import Mapping

from keystead.core.domain.change_request import AddDomainKey, DropDomainKey, RetireDomainKey
from keystead.core.domain.genesis import verify_genesis_document
from keystead.core.domain.state import DomainState, derive_operator_id
from keystead.core.domain.succession import verify_next_domain_token
from keystead.core.keys import erasure_summary
from keystead.core.keys import receipt as receipts
from keystead.core.keys.receipt import SignatureOnShreddingReceipt
from keystead.core.keys.record import KeyRecord, apply_key_change
from keystead.core.keys.short_statement import OperatorClaims, ShortProof, Signer, hash_claims
from keystead.core.protocols.module_session.messages import (
    ErrorResponse,
    ShreddingReceiptResponse,
    SignErasureSummary,
    SignReceipt,
)
from keystead.errors import Refusal
from keystead.identifiers import KeyId, root_arn
from keystead.primitives.digest import sha256
from keystead.primitives.openssh import OperatorKey
from tests.simulators.modules import ACCOUNT, FrontEnd, ModuleDomain

_ALLOW_STATEMENT = {"Effect": "Allow", "Principal": {"AWS": root_arn(ACCOUNT)}, "Action": "keystead:*", "Resource": "*"}
POLICY = json.dumps({"Version": "2012-10-17", "Statement": [_ALLOW_STATEMENT]})
"""Lets the account's root user shred the key, and nothing else."""


class ShreddedKey:
    """Two modules, a shredded key, and the domain key that still protects its material."""

    def __init__(self, domain: ModuleDomain | None = None) -> None:
        """Create the key and mark it for shredding, in a new domain or the one given."""
        self.domain = (domain or ModuleDomain(2)).install_domain_key()
        self.tokens = self.domain.tokens
        self.old = self.domain.state.newest_key_id
        self.front_end = FrontEnd(self.domain)
        self.key: KeyId = KeyId(
            self.call_for_id_or_status("CreateKey", {"Policy": POLICY, "BypassPolicyLockoutSafetyCheck": True})
        )
        assert self.call_for_id_or_status("Keystead.ShredKey", {"KeyId": self.key}, self.record) == "SHRED_PENDING"

    @property
    def record(self) -> KeyRecord:
        """The key's stored record."""
        return self.front_end.records[self.key]

    def call_for_id_or_status(self, action: str, members: dict[str, object], *records: KeyRecord) -> str:
        """Return the key ID or the shredding status from the response to a request."""
        answer = self.front_end.call_successfully(action, dict(members), *records)
        found: str = answer["KeyMetadata"]["KeyId"] if "KeyMetadata" in answer else answer["ShreddingStatus"]
        return found

    def rotate(self) -> ShreddedKey:
        """Rotate the domain key and drop the old one, which completes the shredding."""
        self.domain.change(AddDomainKey())
        outcome = self.domain.rewrap_record(self.record)
        assert outcome.left_behind
        assert outcome.change is not None
        self.front_end.records[self.key] = apply_key_change(self.record, outcome.change)
        self.domain.change(RetireDomainKey(self.old))
        self.domain.clock.time += self.domain.state.parameters.retirement_ms
        self.domain.change(DropDomainKey(self.old, self.domain.collect_offers(self.old), ()))
        return self

    def request_receipt(
        self, host: int = 0, by: OperatorKey | None = None, **changed: object
    ) -> ShreddingReceiptResponse | Refusal:
        """Return a module's response to an operator's request for its signature; by default the officer's."""
        return request_receipt_signature(self.domain, self.record, host, by, **changed)

    def collect_signed_receipt(self) -> bytes:
        """Return the receipt, signed by every member."""
        return collect_receipt(self.domain, self.record)

    def read_domain_states(self) -> Mapping[bytes, DomainState]:
        """Return the domain's states by the hashes of their tokens."""
        return verify_domain_states(self.domain.genesis, self.tokens)


def request_receipt_signature(
    domain: ModuleDomain, record: KeyRecord, host: int = 0, by: OperatorKey | None = None, **changed: object
) -> ShreddingReceiptResponse | Refusal:
    """Return a module's response to an operator who requests its signature on a receipt; by default the officer."""
    requester = by or domain.keys["officer"]
    fields: dict[str, object] = {
        "head": record.head,
        "tokens": record.tokens,
        "operator": derive_operator_id(requester.public_key),
        "signature": requester.sign(receipts.RECEIPT_REQUEST_NAMESPACE, sha256(record.head)),
    }
    answer = domain.hosts[host].call(SignReceipt(**fields | changed))  # type: ignore[arg-type]
    if isinstance(answer, ErrorResponse):
        return answer.to_exception()
    assert isinstance(answer, ShreddingReceiptResponse)
    return answer


def collect_receipt(domain: ModuleDomain, record: KeyRecord) -> bytes:
    """Return the receipt for a shredded key, signed by every member."""
    signatures, bodies = [], set()
    for number, host in enumerate(domain.hosts):
        answer = request_receipt_signature(domain, record, number)
        assert isinstance(answer, ShreddingReceiptResponse), answer
        signatures.append(SignatureOnShreddingReceipt(host.member.id, answer.signature))
        bodies.add(answer.body)
    (body,) = bodies
    return receipts.encode_receipt(body, signatures)


def collect_short_proof(domain: ModuleDomain, record: KeyRecord, claims: OperatorClaims) -> ShortProof:
    """Return the proof for a statement of format 3, signed by every member."""
    officer, digest = domain.keys["officer"], hash_claims(claims)
    content = erasure_summary.build_request_content(record.head, digest)
    signature = officer.sign(erasure_summary.REQUEST_NAMESPACE, content)
    request = SignErasureSummary(record.head, record.tokens, derive_operator_id(officer.public_key), signature, digest)
    signers, summaries = [], set()
    for host in sorted(domain.hosts, key=lambda host: host.member.id):
        answer = host.call(request)
        if isinstance(answer, ErrorResponse):
            raise answer.to_exception()
        assert isinstance(answer, ShreddingReceiptResponse)
        signers.append(Signer(host.member.ed25519, host.member.mldsa65, answer.signature))
        summaries.add(answer.body)
    (summary,) = summaries
    return ShortProof(summary, tuple(signers), claims)


def verify_domain_states(genesis: bytes, tokens: list[bytes]) -> Mapping[bytes, DomainState]:
    """Return the domain states that these documents prove, by the hashes of their tokens."""
    state = verify_genesis_document(genesis)
    at: bytes = state.domain
    found = {}
    for token in tokens:
        successor = verify_next_domain_token(state, at, token, None)
        state, at = successor.state, successor.hash
        found[at] = state
    return found
