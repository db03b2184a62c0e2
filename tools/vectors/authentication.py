"""Generates the vectors of ``spec/authentication.md``."""

import msgspec

from keystead.core.protocols.authentication import (
    AuthenticationBatch,
    AuthenticationRequest,
    AuthenticationResultBatch,
    AuthenticationSuccess,
    Challenge,
    ChallengeResponse,
    IdentityStoreResponse,
    IdentityStoreSyncRequest,
    IdentityStoreUpdateRequest,
    KmipRequest,
    KmipRequestBatch,
    RegistryEncryptionKeysRequest,
    RegistryEncryptionKeysResponse,
    RequestFailure,
    ResealBucketRecordsRequest,
    ResealBucketRecordsResponse,
    encode,
)
from keystead.identifiers import AccountId, OperatorId, Region
from keystead.primitives.digest import sha256

Vector = dict[str, str]
_ACCOUNT, _REGION = AccountId("111122223333"), Region("eu-central-1")
_CHALLENGE = Challenge(bytes(range(32)))
_INTRODUCTION = ChallengeResponse(OperatorId(bytes(range(16))), bytes(range(64)))
_REQUEST = AuthenticationRequest(
    b"", b"host;x-amz-target", (b"localhost", b"TrentService.ListKeys"), sha256(b"{}"), "192.0.2.7", secure=False
)
_BATCH = AuthenticationBatch(7, (_REQUEST,))
_KMIP_REQUEST = KmipRequest(bytes(range(32)), _REGION, "Keystead.GetKmipObject", sha256(b"{}"), "192.0.2.7")
_REGISTER_REQUEST = IdentityStoreUpdateRequest(
    operator=_INTRODUCTION.operator, nonce=bytes(32), recipient=bytes(1216), generation=7, key_id=bytes(range(8))
)
_DIFFERING_REQUEST = IdentityStoreSyncRequest(**msgspec.structs.asdict(_REGISTER_REQUEST), fingerprint=bytes(range(32)))
_REGISTER = IdentityStoreResponse(_INTRODUCTION.operator, b"sealed register", b"sealed key")
_KEYS_REQUEST = RegistryEncryptionKeysRequest(bytes(range(32)), bytes(1216), _INTRODUCTION.signature)
_KEYS = RegistryEncryptionKeysResponse(_INTRODUCTION.operator, b"sealed keys")
_VERDICTS = AuthenticationResultBatch(
    7,
    (b"token", b""),
    (AuthenticationSuccess(b"proof", 0, _ACCOUNT, _REGION), RequestFailure("AccessDeniedException", None)),
)


def generate() -> list[Vector]:
    """Return a vector for each message and each invalid case."""
    introduction, batch, verdicts = encode(_INTRODUCTION), encode(_BATCH), encode(_VERDICTS)
    longer = msgspec.msgpack.encode([2, _INTRODUCTION.operator, _INTRODUCTION.signature, None])
    wide = msgspec.msgpack.encode([3, 7]).replace(b"\x92\x03\x07", b"\x93\x03\xcd\x00\x07") + b"\x90"
    return [
        _make_vector("ok: introduction", "service", "ok", introduction),
        _make_vector("ok: batch", "service", "ok", batch),
        _make_vector(
            "ok: a request that names somebody",
            "service",
            "ok",
            _encode_batch_with_names(_ACCOUNT, f"arn:aws:iam::{_ACCOUNT}:role/app"),
        ),
        _make_vector("ok: empty batch", "service", "ok", encode(AuthenticationBatch(7, ()))),
        _make_vector("ok: KMIP batch", "service", "ok", encode(KmipRequestBatch(7, (_KMIP_REQUEST,)))),
        _make_vector(
            "KMIP batch with a short fingerprint",
            "service",
            "FormatError",
            encode(KmipRequestBatch(7, (msgspec.structs.replace(_KMIP_REQUEST, fingerprint=bytes(20)),))),
        ),
        _make_vector("ok: challenge", "front end", "ok", encode(_CHALLENGE)),
        _make_vector("ok: verdicts", "front end", "ok", verdicts),
        _make_vector("ok: newest register request", "service", "ok", encode(_REGISTER_REQUEST)),
        _make_vector("ok: differing register request", "service", "ok", encode(_DIFFERING_REQUEST)),
        _make_vector("ok: newest register", "other service", "ok", encode(_REGISTER)),
        _make_vector(
            "ok: records to renew", "service", "ok", encode(ResealBucketRecordsRequest(2, (("documents", b"sealed"),)))
        ),
        _make_vector(
            "ok: renewed records",
            "storage service",
            "ok",
            encode(ResealBucketRecordsResponse(3, (b"sealed again", b""))),
        ),
        _make_vector("ok: request for the keys of key stores", "service", "ok", encode(_KEYS_REQUEST)),
        _make_vector("ok: keys of key stores", "key store service", "ok", encode(_KEYS)),
        _make_vector("empty", "service", "FormatError", b""),
        _make_vector("truncated by one byte", "service", "FormatError", batch[:-1]),
        _make_vector("trailing byte", "service", "FormatError", batch + b"\x00"),
        _make_vector("one element more", "service", "FormatError", longer),
        _make_vector("a number in a longer form", "service", "FormatError", wide),
        _make_vector("unknown kind", "service", "FormatError", msgspec.msgpack.encode([9, 7, ()])),
        _make_vector("a message of the other end", "service", "FormatError", verdicts),
        _make_vector("reflected to a front end", "front end", "FormatError", batch),
        _make_vector(
            "signature of another size",
            "service",
            "FormatError",
            encode(ChallengeResponse(_INTRODUCTION.operator, b"")),
        ),
        _make_vector(
            "operator of another size", "service", "FormatError", encode(ChallengeResponse(OperatorId(b"x"), bytes(64)))
        ),
        _make_vector(
            "body digest of another size",
            "service",
            "FormatError",
            encode(AuthenticationBatch(7, (_truncate_digest(_REQUEST),))),
        ),
        _make_vector("recipient of another size", "service", "FormatError", encode(_replace_recipient(bytes(1215)))),
        _make_vector(
            "too many records",
            "service",
            "FormatError",
            encode(ResealBucketRecordsRequest(2, (("documents", b""),) * 65)),
        ),
        _make_vector("keys of key stores for another service", "other service", "FormatError", encode(_KEYS)),
        _make_vector("a register for a front end", "front end", "FormatError", encode(_REGISTER)),
        _make_vector("more names than there can be", "service", "FormatError", _encode_batch_with_names(*[""] * 2185)),
        _make_vector("challenge of another size", "front end", "FormatError", encode(Challenge(bytes(31)))),
        _make_vector("voucher at a negative place", "front end", "FormatError", encode(_make_verdicts(-1))),
        _make_vector("verdict of an unknown kind", "front end", "FormatError", verdicts.replace(b"\xa1y", b"\xa1z")),
    ]


def _truncate_digest(request: AuthenticationRequest) -> AuthenticationRequest:
    return msgspec.structs.replace(request, body_digest=request.body_digest[:-1])


def _replace_recipient(recipient: bytes) -> IdentityStoreUpdateRequest:
    return msgspec.structs.replace(_REGISTER_REQUEST, recipient=recipient)


def _encode_batch_with_names(*names: str) -> bytes:
    return encode(AuthenticationBatch(7, (msgspec.structs.replace(_REQUEST, named_principals=names),)))


def _make_verdicts(voucher_index: int) -> AuthenticationResultBatch:
    return AuthenticationResultBatch(
        7, (b"token",), (AuthenticationSuccess(b"proof", voucher_index, _ACCOUNT, _REGION),)
    )


def _make_vector(name: str, to: str, outcome: str, message: bytes) -> Vector:
    return {"name": name, "to": to, "message": message.hex(), "outcome": outcome}
