"""Generates the vectors of ``spec/root-escrow.md``."""

import msgspec

from keystead.core.protocols.root_escrow import (
    MAX_SEALED_SECRETS_BYTES,
    REQUEST_CODEC,
    RESPONSE_CODEC,
    FetchSecretsRequest,
    FetchSecretsResponse,
    ReadyToStoreSecretsResponse,
    StoreSecretsRequest,
)
from keystead.primitives.hpke import PUBLIC_KEY_BYTES

Vector = dict[str, str]
_SLOT = bytes(range(16))
_KEY = bytes(PUBLIC_KEY_BYTES)


def generate() -> list[Vector]:
    """Return a vector for each message and each invalid case."""
    keep, ready = (
        REQUEST_CODEC.encode(StoreSecretsRequest(_SLOT, b"sealed")),
        RESPONSE_CODEC.encode(ReadyToStoreSecretsResponse(_KEY)),
    )
    return [
        _make_vector("ok: keep", "keeper", "ok", keep),
        _make_vector("ok: give back", "keeper", "ok", REQUEST_CODEC.encode(FetchSecretsRequest(_SLOT, _KEY))),
        _make_vector("ok: ready", "kept module", "ok", ready),
        _make_vector("ok: given back", "kept module", "ok", RESPONSE_CODEC.encode(FetchSecretsResponse(b"sealed"))),
        _make_vector("ok: nothing is kept", "kept module", "ok", RESPONSE_CODEC.encode(FetchSecretsResponse(b""))),
        _make_vector("empty", "keeper", "FormatError", b""),
        _make_vector("truncated by one byte", "keeper", "FormatError", keep[:-1]),
        _make_vector("trailing byte", "keeper", "FormatError", keep + b"\x00"),
        _make_vector("an answer", "keeper", "FormatError", ready),
        _make_vector("slot of another size", "keeper", "FormatError", msgspec.msgpack.encode([1, b"short", b""])),
        _make_vector(
            "content too long",
            "keeper",
            "FormatError",
            msgspec.msgpack.encode([1, _SLOT, bytes(MAX_SEALED_SECRETS_BYTES + 1)]),
        ),
        _make_vector("key of another size", "kept module", "FormatError", msgspec.msgpack.encode([1, _KEY[1:]])),
    ]


def _make_vector(name: str, to: str, outcome: str, message: bytes) -> Vector:
    return {"name": name, "to": to, "message": message.hex(), "outcome": outcome}
