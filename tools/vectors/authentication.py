"""Generates the vectors of ``spec/authentication.md``."""

import msgspec

from keystead.core.protocols.authentication import (
    Authenticated,
    AuthenticationRequest,
    Batch,
    Challenge,
    Denied,
    DifferingRegisterRequest,
    Introduction,
    KeyStoreKeys,
    KeyStoreKeysRequest,
    NewestRegister,
    NewestRegisterRequest,
    RenewedRecords,
    RenewRecords,
    Verdicts,
    encode,
)
from keystead.identifiers import AccountId, OperatorId, Region
from keystead.primitives.digest import sha256

Vector = dict[str, str]
_ACCOUNT, _REGION = AccountId("111122223333"), Region("eu-central-1")
_CHALLENGE = Challenge(bytes(range(32)))
_INTRODUCTION = Introduction(OperatorId(bytes(range(16))), bytes(range(64)))
_REQUEST = AuthenticationRequest(
    b"", b"host;x-amz-target", (b"localhost", b"TrentService.ListKeys"), sha256(b"{}"), "192.0.2.7", secure=False
)
_BATCH = Batch(7, (_REQUEST,))
_REGISTER_REQUEST = NewestRegisterRequest(
    operator=_INTRODUCTION.operator, nonce=bytes(32), recipient=bytes(1216), generation=7, key_id=bytes(range(8))
)
_DIFFERING_REQUEST = DifferingRegisterRequest(**msgspec.structs.asdict(_REGISTER_REQUEST), fingerprint=bytes(range(32)))
_REGISTER = NewestRegister(_INTRODUCTION.operator, b"sealed register", b"sealed key")
_KEYS_REQUEST = KeyStoreKeysRequest(bytes(range(32)), bytes(1216), _INTRODUCTION.signature)
_KEYS = KeyStoreKeys(_INTRODUCTION.operator, b"sealed keys")
_VERDICTS = Verdicts(
    7,
    (b"token", b""),
    (Authenticated(b"proof", 0, _ACCOUNT, _REGION), Denied("AccessDeniedException", None)),
)


def generate() -> list[Vector]:
    """Return a vector for each message and each invalid case."""
    introduction, batch, verdicts = encode(_INTRODUCTION), encode(_BATCH), encode(_VERDICTS)
    longer = msgspec.msgpack.encode([2, _INTRODUCTION.operator, _INTRODUCTION.signature, None])
    wide = msgspec.msgpack.encode([3, 7]).replace(b"\x92\x03\x07", b"\x93\x03\xcd\x00\x07") + b"\x90"
    return [
        _vector("ok: introduction", "service", "ok", introduction),
        _vector("ok: batch", "service", "ok", batch),
        _vector(
            "ok: a request that names somebody", "service", "ok", _naming(_ACCOUNT, f"arn:aws:iam::{_ACCOUNT}:role/app")
        ),
        _vector("ok: empty batch", "service", "ok", encode(Batch(7, ()))),
        _vector("ok: challenge", "front end", "ok", encode(_CHALLENGE)),
        _vector("ok: verdicts", "front end", "ok", verdicts),
        _vector("ok: newest register request", "service", "ok", encode(_REGISTER_REQUEST)),
        _vector("ok: differing register request", "service", "ok", encode(_DIFFERING_REQUEST)),
        _vector("ok: newest register", "other service", "ok", encode(_REGISTER)),
        _vector("ok: records to renew", "service", "ok", encode(RenewRecords(2, (("documents", b"sealed"),)))),
        _vector("ok: renewed records", "storage service", "ok", encode(RenewedRecords(3, (b"sealed again", b"")))),
        _vector("ok: request for the keys of key stores", "service", "ok", encode(_KEYS_REQUEST)),
        _vector("ok: keys of key stores", "key store service", "ok", encode(_KEYS)),
        _vector("empty", "service", "FormatError", b""),
        _vector("truncated by one byte", "service", "FormatError", batch[:-1]),
        _vector("trailing byte", "service", "FormatError", batch + b"\x00"),
        _vector("one element more", "service", "FormatError", longer),
        _vector("a number in a longer form", "service", "FormatError", wide),
        _vector("unknown kind", "service", "FormatError", msgspec.msgpack.encode([9, 7, ()])),
        _vector("a message of the other end", "service", "FormatError", verdicts),
        _vector("reflected to a front end", "front end", "FormatError", batch),
        _vector(
            "signature of another size", "service", "FormatError", encode(Introduction(_INTRODUCTION.operator, b""))
        ),
        _vector(
            "operator of another size", "service", "FormatError", encode(Introduction(OperatorId(b"x"), bytes(64)))
        ),
        _vector("body digest of another size", "service", "FormatError", encode(Batch(7, (_cut(_REQUEST),)))),
        _vector("recipient of another size", "service", "FormatError", encode(_to(bytes(1215)))),
        _vector("too many records", "service", "FormatError", encode(RenewRecords(2, (("documents", b""),) * 65))),
        _vector("keys of key stores for another service", "other service", "FormatError", encode(_KEYS)),
        _vector("a register for a front end", "front end", "FormatError", encode(_REGISTER)),
        _vector("more names than there can be", "service", "FormatError", _naming(*[""] * 2185)),
        _vector("challenge of another size", "front end", "FormatError", encode(Challenge(bytes(31)))),
        _vector("voucher at a negative place", "front end", "FormatError", encode(_misplaced(-1))),
        _vector("verdict of an unknown kind", "front end", "FormatError", verdicts.replace(b"\xa1y", b"\xa1z")),
    ]


def _cut(request: AuthenticationRequest) -> AuthenticationRequest:
    return msgspec.structs.replace(request, body_digest=request.body_digest[:-1])


def _to(recipient: bytes) -> NewestRegisterRequest:
    return msgspec.structs.replace(_REGISTER_REQUEST, recipient=recipient)


def _naming(*names: str) -> bytes:
    return encode(Batch(7, (msgspec.structs.replace(_REQUEST, named=names),)))


def _misplaced(place: int) -> Verdicts:
    return Verdicts(7, (b"token",), (Authenticated(b"proof", place, _ACCOUNT, _REGION),))


def _vector(name: str, to: str, outcome: str, message: bytes) -> Vector:
    return {"name": name, "to": to, "message": message.hex(), "outcome": outcome}
