"""Generates the vectors of ``spec/event-lookup.md``."""

from typing import Any, Final

from msgspec.structs import replace

from keystead.core.audit.accounts import AccountChains
from keystead.core.audit.blocks import NO_USE, AccountBlock, Use, UseBlock, recorded_claims
from keystead.core.protocols.event_lookup import (
    ANSWERS,
    FOREVER,
    PERMITS,
    STATEMENTS,
    AccountStatement,
    EventPage,
    EventQuery,
    Permit,
    TrailEvents,
)
from keystead.core.protocols.proof import StandingClaims
from keystead.identifiers import ModuleId, OperatorId, Region
from keystead.primitives.labels import Label
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.secret import Buffer

Vector = dict[str, Any]
_NOW: Final = 1_790_000_000_000
_MODULE: Final = ModuleId(bytes(range(16)))
_ACCOUNT: Final = "111122223333"
_KEY: Final = f"arn:aws:kms:eu-central-1:{_ACCOUNT}:key/1234abcd-12ab-34cd-56ef-1234567890ab"


class _Row:
    """Randomness that returns the same counting bytes each time."""

    def fill(self, buffer: Buffer) -> None:
        """Count up."""
        memoryview(buffer)[:] = bytes(range(len(buffer)))


_SIGNING: Final = OperatorKey.generate(_Row(), "module")
_QUERY: Final = EventQuery(_ACCOUNT, 0, FOREVER)
_PERMIT: Final = Permit(_MODULE, _NOW + 30_000, EventPage(_QUERY, "", 50))


def generate() -> list[Vector]:
    """Return a vector for each valid or invalid case."""
    permit = PERMITS.encode(_PERMIT, _SIGNING.sign_ed25519)
    answer = _answer()
    first, *others = answer.uses
    other = STATEMENTS.encode(AccountStatement(_MODULE, _NOW, "444455556666", NO_USE, 0), _SIGNING.sign_ed25519)
    return [
        _permit("permit", "ok", permit),
        _permit("permit: expired", "ProofExpired", permit, now=_PERMIT.expires),
        _permit("permit: flipped bit", "SignatureError", permit[:-1] + bytes((permit[-1] ^ 1,))),
        _permit("permit: signed for another purpose", "SignatureError", permit[:-64] + _wrongly(permit[:-64])),
        _permit("permit: of no member", "NotAMember", permit, module=bytes(16)),
        _permit("permit: other version", "FormatError", b"\x02" + permit[1:]),
        _permit("permit: a statement in its place", "FormatError", answer.statement),
        _permit("permit: empty", "FormatError", b""),
        _shown("answer", "ok", answer),
        _shown("answer: the module is away", "ok", replace(answer, statement=b"", uses=tuple(others))),
        _shown("answer: the newest uses are missing", "TrailBroken", replace(answer, uses=tuple(others))),
        _shown("answer: the oldest uses are missing", "TrailBroken", replace(answer, uses=answer.uses[:-1])),
        _shown("answer: the oldest uses are not kept", "ok", replace(answer, uses=answer.uses[:-1], since=_NOW)),
        _shown("answer: there are more", "ok", replace(answer, uses=(first,), has_more=True)),
        _shown("answer: there are always more", "TrailBroken", replace(answer, uses=(), has_more=True)),
        _shown("answer: a statement about another account", "TrailBroken", replace(answer, statement=other)),
        _shown("answer: a permit as a statement", "FormatError", replace(answer, statement=permit)),
        _shown("answer: uses twice", "TrailBroken", replace(answer, uses=(first, first, *others))),
        _shown(
            "answer: uses of another account", "FormatError", replace(answer, statement=b""), account="444455556666"
        ),
        _shown("answer: what no module does", "FormatError", _answer("iam:CreateUser")),
    ]


def _answer(action: str = "Encrypt") -> TrailEvents:
    """Return an event reader's response for a module that has processed three frames of requests."""
    caller = StandingClaims(
        f"arn:aws:iam::{_ACCOUNT}:root", _ACCOUNT, Region("eu-central-1"), action, OperatorId(bytes(16)), {}
    )
    accounts, uses = AccountChains(2, {}), list[bytes]()
    for number in range(3):
        use = Use(bytes((number,)) * 16, 0, (0,), ({"number": str(number)},), "")
        block = accounts.block(UseBlock(_NOW - 1000 + number, (recorded_claims(caller),), (_KEY,), (use,)))
        accounts.wrote(0)
        uses += block.accounts if isinstance(block, AccountBlock) else ()
    stated = AccountStatement(_MODULE, _NOW, _ACCOUNT, accounts.end(_ACCOUNT), 0)
    return TrailEvents(
        _MODULE, STATEMENTS.encode(stated, _SIGNING.sign_ed25519), 0, _NOW, tuple(reversed(uses)), has_more=False
    )


def _wrongly(stated: bytes) -> bytes:
    return _SIGNING.sign_ed25519(Label.ACCOUNT_END, stated)


def _permit(name: str, outcome: str, encoded: bytes, *, module: bytes = _MODULE, now: int = _NOW) -> Vector:
    return {
        "name": name,
        "outcome": outcome,
        "permit": encoded.hex(),
        "module": module.hex(),
        "module_key": _SIGNING.ed25519.hex(),
        "now": now,
    }


def _shown(name: str, outcome: str, answer: TrailEvents, account: str = _ACCOUNT) -> Vector:
    return {
        "name": name,
        "outcome": outcome,
        "answer": ANSWERS.encode((answer,)).hex(),
        "account": account,
        "module_key": _SIGNING.ed25519.hex(),
        "now": _NOW,
    }
