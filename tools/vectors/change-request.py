"""Generates the vectors of ``spec/change-request.md``, for version 0 of a domain with three operators."""

from typing import Any

import cbor2

from keystead.core.domain import change_request, genesis
from keystead.core.domain.change_request import (
    AddDomainKey,
    ApprovedRequest,
    ChangeRequest,
    OperatorSignature,
    RemoveOperator,
)
from keystead.core.domain.quorum import OperatorThreshold, QuorumRules, RequestKind, RuleForRequestKind
from keystead.core.domain.state import Member, Operator, Permission
from keystead.identifiers import OperatorId
from keystead.primitives.hpke import RecipientKey
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.signatures import IdentityKey
from tools.sealed_vectors import Vector, derive_bytes, flip_bit

_NOW = 1_790_000_000_000
_NAMES = ("ada", "ben", "cleo", "front-end", "stranger")


class _SeededRandomness:
    """Randomness derived from a name."""

    def __init__(self, name: str) -> None:
        self._name = name

    def fill(self, buffer: bytearray | memoryview) -> None:
        buffer[:] = derive_bytes(self._name, len(buffer))


_KEYS = {name: OperatorKey.generate(_SeededRandomness(name), name) for name in _NAMES}
_OPERATORS = {
    name: Operator.from_public_key(
        name, key.public_key, frozenset({Permission.SERVE if name == "front-end" else Permission.GOVERN})
    )
    for name, key in _KEYS.items()
}
_GOVERNORS = tuple(sorted(_OPERATORS[name].id for name in ("ada", "ben", "cleo")))
_BODY = genesis.encode_body(
    nonce=derive_bytes("change request genesis", 32),
    created=_NOW,
    members=[
        Member.from_public_keys(
            "module-1",
            IdentityKey.generate(_SeededRandomness("identity")).public_key,
            RecipientKey.generate(_SeededRandomness("sealing")).public_key,
        )
    ],
    operators=[_OPERATORS[name] for name in ("ada", "ben", "cleo", "front-end")],
    rules=QuorumRules(
        OperatorThreshold(2, _GOVERNORS),
        (RuleForRequestKind(RequestKind.ADD_DOMAIN_KEY, OperatorThreshold(1, _GOVERNORS)),),
    ),
)
_DOMAIN = genesis.compute_domain_id(_BODY)


def generate() -> dict[str, Any]:
    """Return the genesis body, and a vector for each valid or invalid case."""
    request = _encode_request()
    governed = _encode_request(change=RemoveOperator(_OPERATORS["front-end"].id))
    return {
        "genesis_body": _BODY.hex(),
        "now": _NOW,
        "vectors": [
            _make_vector("ok: one signature for a domain key", "ok", _approve(request, "ada")),
            _make_vector(
                "ok: two signatures for what the constitution governs", "ok", _approve(governed, "ada", "ben")
            ),
            _make_vector("ok: at its expiry", "ok", _approve(_encode_request(expires=_NOW), "cleo")),
            _make_vector("ok: a duplicate counts once", "ok", _approve(request, "ada", "ada")),
            _make_vector("no signature", "QuorumNotMet", _approve(request)),
            _make_vector("one signature where two are needed", "QuorumNotMet", _approve(governed, "ada")),
            _make_vector("two signatures of one operator", "QuorumNotMet", _approve(governed, "ada", "ada")),
            _make_vector(
                "a stranger's signature beside enough others", "UnknownOperator", _approve(request, "ada", "stranger")
            ),
            _make_vector("signed by who may not govern", "NotPermitted", _approve(request, "front-end")),
            _make_vector("expired", "RequestExpired", _approve(_encode_request(expires=_NOW - 1), "ada")),
            _make_vector("for another domain", "WrongDomain", _approve(_encode_request(domain=bytes(32)), "ada")),
            _make_vector(
                "for another predecessor", "WrongPredecessor", _approve(_encode_request(predecessor=bytes(32)), "ada")
            ),
            _make_vector(
                "signature under another id", "SignatureError", _sign_under_id(request, "ada", _OPERATORS["ben"].id)
            ),
            _make_vector("signature in another namespace", "SignatureError", _sign_in_namespace(request, "file")),
            _make_vector("flipped bit in the signature", "SignatureError", _damage_signature(request, -1)),
            _make_vector("flipped bit in the request", "SignatureError", _damage_request(request, len(request) - 1)),
            _make_vector("request truncated", "FormatError", _approve(request[:-1], "ada")),
            _make_vector("a byte after the request", "FormatError", _approve(request + b"\x00", "ada")),
            _make_vector("next version", "FormatError", _approve(_replace_field(request, 1, 2), "ada")),
            _make_vector(
                "other purpose", "FormatError", _approve(_replace_field(request, 0, genesis.SSHSIG_NAMESPACE), "ada")
            ),
            _make_vector("a field more", "FormatError", _approve(_append_field(request), "ada")),
            _make_vector("an unknown kind of change", "FormatError", _approve(_replace_field(request, 4, [99]), "ada")),
            _make_vector(
                "an array of indefinite length", "FormatError", _approve(b"\x9f" + request[1:] + b"\xff", "ada")
            ),
            _make_vector("a number longer than it needs to be", "FormatError", _approve(_pad_version(request), "ada")),
        ],
    }


def _encode_request(**changed: object) -> bytes:
    fields: dict[str, Any] = {
        "domain": _DOMAIN,
        "predecessor": _DOMAIN,
        "change": AddDomainKey(),
        "expires": _NOW + 3_600_000,
        "nonce": derive_bytes("change request nonce", 16),
    }
    return change_request.CODEC.encode(ChangeRequest(**fields | changed))


def _make_vector(name: str, outcome: str, approved: ApprovedRequest) -> Vector:
    return {"name": name, "outcome": outcome, "approved": change_request.APPROVED_REQUEST_CODEC.encode(approved).hex()}


def _approve(request: bytes, *names: str) -> ApprovedRequest:
    return ApprovedRequest(
        request, tuple(change_request.sign_request(request, _OPERATORS[name].id, _KEYS[name]) for name in names)
    )


def _sign_under_id(request: bytes, name: str, operator: OperatorId) -> ApprovedRequest:
    return ApprovedRequest(request, (change_request.sign_request(request, operator, _KEYS[name]),))


def _sign_in_namespace(request: bytes, namespace: str) -> ApprovedRequest:
    return ApprovedRequest(request, (OperatorSignature(_OPERATORS["ada"].id, _KEYS["ada"].sign(namespace, request)),))


def _damage_signature(request: bytes, position: int) -> ApprovedRequest:
    signature = _KEYS["ada"].sign(change_request.SSHSIG_NAMESPACE, request)
    return ApprovedRequest(request, (OperatorSignature(_OPERATORS["ada"].id, flip_bit(signature, position)),))


def _damage_request(request: bytes, position: int) -> ApprovedRequest:
    return ApprovedRequest(flip_bit(request, position), _approve(request, "ada").signatures)


def _replace_field(request: bytes, index: int, value: object) -> bytes:
    plain = cbor2.loads(request)
    plain[index] = value
    return cbor2.dumps(plain, canonical=True)


def _append_field(request: bytes) -> bytes:
    return cbor2.dumps([*cbor2.loads(request), 0], canonical=True)


def _pad_version(request: bytes) -> bytes:
    start = 1 + len(cbor2.dumps(change_request.CHANGE_REQUEST_TYPE_NAME))
    return request[:start] + b"\x18\x01" + request[start + 1 :]
