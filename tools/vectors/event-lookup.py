"""Generates the vectors of ``spec/event-lookup.md``."""

from typing import Any, Final

from msgspec.structs import replace

from keystead.core.audit.accounts import AccountHashChainTracker
from keystead.core.audit.blocks import (
    HEAD_OF_EMPTY_HASH_CHAIN,
    AuditRecord,
    GroupedRecordBlock,
    RecordBlock,
    encode_audited_claims,
)
from keystead.core.protocols.event_lookup import (
    LOOKUP_AUTHORIZATION_CODEC,
    RESPONSE_CODEC,
    SIGNED_CHAIN_HEAD_CODEC,
    UNBOUNDED_END_MS,
    AuditTrailEvents,
    EventPageRequest,
    EventQuery,
    LookupPermit,
    SignedAuditChainHead,
)
from keystead.core.protocols.proof import CallerClaims
from keystead.identifiers import ModuleId, OperatorId, Region
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.secret import Buffer

Vector = dict[str, Any]
_NOW: Final = 1_790_000_000_000
_MODULE: Final = ModuleId(bytes(range(16)))
_ACCOUNT: Final = "111122223333"
_KEY: Final = f"arn:aws:kms:eu-central-1:{_ACCOUNT}:key/1234abcd-12ab-34cd-56ef-1234567890ab"


class _CountingRandomness:
    """Randomness that returns the same counting bytes each time."""

    def fill(self, buffer: Buffer) -> None:
        """Count up."""
        memoryview(buffer)[:] = bytes(range(len(buffer)))


_SIGNING: Final = OperatorKey.generate(_CountingRandomness(), "module")
_QUERY: Final = EventQuery(_ACCOUNT, 0, UNBOUNDED_END_MS)
_PERMIT: Final = LookupPermit(_MODULE, _NOW + 30_000, EventPageRequest(_QUERY, "", 50))


def generate() -> list[Vector]:
    """Return a vector for each valid or invalid case."""
    permit = LOOKUP_AUTHORIZATION_CODEC.encode(_PERMIT, _SIGNING.sign_ed25519)
    answer = _make_response()
    first, *others = answer.uses
    other = SIGNED_CHAIN_HEAD_CODEC.encode(
        SignedAuditChainHead(_MODULE, _NOW, "444455556666", HEAD_OF_EMPTY_HASH_CHAIN, 0), _SIGNING.sign_ed25519
    )
    return [
        _make_permit_vector("permit", "ok", permit),
        _make_permit_vector("permit: expired", "ProofExpired", permit, now=_PERMIT.expires),
        _make_permit_vector("permit: flipped bit", "SignatureError", permit[:-1] + bytes((permit[-1] ^ 1,))),
        _make_permit_vector(
            "permit: signed for another purpose", "SignatureError", permit[:-64] + _sign_with_wrong_label(permit[:-64])
        ),
        _make_permit_vector("permit: of no member", "NotAMember", permit, module=bytes(16)),
        _make_permit_vector("permit: other version", "FormatError", b"\x02" + permit[1:]),
        _make_permit_vector("permit: a statement in its place", "FormatError", answer.statement),
        _make_permit_vector("permit: empty", "FormatError", b""),
        _make_response_vector("answer", "ok", answer),
        _make_response_vector("answer: the module is away", "ok", replace(answer, statement=b"", uses=tuple(others))),
        _make_response_vector(
            "answer: the newest uses are missing", "TrailBroken", replace(answer, uses=tuple(others))
        ),
        _make_response_vector(
            "answer: the oldest uses are missing", "TrailBroken", replace(answer, uses=answer.uses[:-1])
        ),
        _make_response_vector(
            "answer: the oldest uses are not kept", "ok", replace(answer, uses=answer.uses[:-1], since=_NOW)
        ),
        _make_response_vector("answer: there are more", "ok", replace(answer, uses=(first,), has_more=True)),
        _make_response_vector("answer: there are always more", "TrailBroken", replace(answer, uses=(), has_more=True)),
        _make_response_vector(
            "answer: a statement about another account", "TrailBroken", replace(answer, statement=other)
        ),
        _make_response_vector("answer: a permit as a statement", "FormatError", replace(answer, statement=permit)),
        _make_response_vector("answer: uses twice", "TrailBroken", replace(answer, uses=(first, first, *others))),
        _make_response_vector(
            "answer: uses of another account", "FormatError", replace(answer, statement=b""), account="444455556666"
        ),
        _make_response_vector("answer: what no module does", "FormatError", _make_response("iam:CreateUser")),
    ]


def _make_response(action: str = "Encrypt") -> AuditTrailEvents:
    """Return an event reader's response for a module that has processed three frames of requests."""
    caller = CallerClaims(
        f"arn:aws:iam::{_ACCOUNT}:root", _ACCOUNT, Region("eu-central-1"), action, OperatorId(bytes(16)), {}
    )
    accounts, uses = AccountHashChainTracker(2, {}), list[bytes]()
    for number in range(3):
        use = AuditRecord(bytes((number,)) * 16, 0, (0,), ({"number": str(number)},), "")
        block = accounts.build_block(
            RecordBlock(_NOW - 1000 + number, (encode_audited_claims(caller),), (_KEY,), (use,))
        )
        accounts.commit_block(0)
        uses += block.accounts if isinstance(block, GroupedRecordBlock) else ()
    stated = SignedAuditChainHead(_MODULE, _NOW, _ACCOUNT, accounts.get_chain_head(_ACCOUNT), 0)
    return AuditTrailEvents(
        _MODULE,
        SIGNED_CHAIN_HEAD_CODEC.encode(stated, _SIGNING.sign_ed25519),
        0,
        _NOW,
        tuple(reversed(uses)),
        has_more=False,
    )


def _sign_with_wrong_label(stated: bytes) -> bytes:
    return _SIGNING.sign_ed25519(DomainSeparationLabel.ACCOUNT_END, stated)


def _make_permit_vector(name: str, outcome: str, encoded: bytes, *, module: bytes = _MODULE, now: int = _NOW) -> Vector:
    return {
        "name": name,
        "outcome": outcome,
        "permit": encoded.hex(),
        "module": module.hex(),
        "module_key": _SIGNING.ed25519.hex(),
        "now": now,
    }


def _make_response_vector(name: str, outcome: str, answer: AuditTrailEvents, account: str = _ACCOUNT) -> Vector:
    return {
        "name": name,
        "outcome": outcome,
        "answer": RESPONSE_CODEC.encode((answer,)).hex(),
        "account": account,
        "module_key": _SIGNING.ed25519.hex(),
        "now": _NOW,
    }
