"""Generates the vectors of ``spec/key-store-requests.md``."""

from typing import Any

import msgspec

from keystead.core.protocols.key_store_requests import KeyStoreRequest, KeyStoreResponse, sign_request, sign_response
from keystead.identifiers import ModuleId
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.secret import Buffer

Vector = dict[str, Any]
_NOW = 1_790_000_000_000
_MODULE = ModuleId(bytes(range(16)))


class _CountingRandomness:
    """Randomness that returns the same counting bytes each time."""

    def __init__(self, first: int) -> None:
        self._first = first

    def fill(self, buffer: Buffer) -> None:
        """Count up."""
        memoryview(buffer)[:] = bytes(range(self._first, self._first + len(buffer)))


_SIGNING = OperatorKey.generate(_CountingRandomness(0), "module")
_SERVICE = OperatorKey.generate(_CountingRandomness(32), "key stores")
_REQUEST = KeyStoreRequest(
    module=_MODULE,
    proof=bytes(range(32, 48)),
    expires=_NOW + 30_000,
    account="111122223333",
    region="eu-central-1",
    principal="arn:aws:iam::111122223333:root",
    operation="Encrypt",
    task="encrypt",
    store="cks-1234567890abcdef0",
    key="payments",
    resource="arn:aws:kms:eu-central-1:111122223333:key/1234abcd-12ab-34cd-56ef-1234567890ab",
    content=b"a ciphertext",
)


def generate() -> list[Vector]:
    """Return a vector for each valid or invalid case."""
    request = sign_request(_REQUEST, _SIGNING.sign_ed25519)
    answer = sign_response(KeyStoreResponse(request=request, content=b"another layer"), _SERVICE.sign_ed25519)
    refused = sign_response(
        KeyStoreResponse(request=request, code="KMSInvalidStateException", message="away"), _SERVICE.sign_ed25519
    )
    fields = list(msgspec.structs.astuple(_REQUEST))
    unknown = _sign_fields([*fields[:7], "unseal", *fields[8:]])
    return [
        _make_vector("order", "ok", request),
        _make_vector("order: last millisecond", "ok", request, now=_REQUEST.expires - 1),
        _make_vector("order: expired", "ProofExpired", request, now=_REQUEST.expires),
        _make_vector("order: flipped bit", "SignatureError", _flip_last_byte(request)),
        _make_vector(
            "order: signed for another purpose", "SignatureError", request[:-64] + _sign_with_wrong_label(request[:-64])
        ),
        _make_vector("order: of no member", "NotAMember", request, module=bytes(16)),
        _make_vector("order: other version", "FormatError", b"\x02" + request[1:]),
        _make_vector("order: truncated by one byte", "FormatError", request[:-1]),
        _make_vector("order: trailing byte", "FormatError", request + b"\x00"),
        _make_vector("order: unknown task", "FormatError", unknown),
        _make_vector("order: empty", "FormatError", b""),
        _make_vector("answer", "ok", answer),
        _make_vector("answer: an error", "ok", refused),
        _make_vector("answer: flipped bit", "SignatureError", _flip_last_byte(answer)),
        _make_vector("answer: of another service", "SignatureError", answer, service=bytes(32)),
        _make_vector("answer: to an order of no member", "NotAMember", answer, module=bytes(16)),
        _make_vector("answer: to an order that has expired", "ProofExpired", answer, now=_REQUEST.expires),
        _make_vector("answer: an order in its place", "FormatError", request, kind="answer"),
    ]


def _sign_fields(fields: list[object]) -> bytes:
    stated = b"\x01" + msgspec.msgpack.encode(fields)
    return stated + _SIGNING.sign_ed25519(DomainSeparationLabel.KEY_STORE_REQUEST, stated)


def _sign_with_wrong_label(stated: bytes) -> bytes:
    return _SIGNING.sign_ed25519(DomainSeparationLabel.KEY_STORE_RESPONSE, stated)


def _flip_last_byte(encoded: bytes) -> bytes:
    return encoded[:-1] + bytes((encoded[-1] ^ 1,))


def _make_vector(
    name: str,
    outcome: str,
    encoded: bytes,
    *,
    kind: str = "",
    module: bytes = _MODULE,
    service: bytes = _SERVICE.ed25519,
    now: int = _NOW,
) -> Vector:
    kind = kind or name.partition(":")[0]
    return {
        "name": name,
        "outcome": outcome,
        "kind": kind,
        "encoded": encoded.hex(),
        "module": module.hex(),
        "module_key": _SIGNING.ed25519.hex(),
        "service_key": service.hex(),
        "now": now,
    }
