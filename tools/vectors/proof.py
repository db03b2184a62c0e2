"""Generates the vectors of ``spec/proof.md``."""

from collections.abc import Iterable
from typing import Any

import msgspec

from keystead.core.protocols.proof import LIFETIME, SKEW, AttachedClaims, Prover, StandingClaims, encoded
from keystead.core.protocols.sigv4.client_signature import CODEC
from keystead.core.protocols.sigv4.verification import WINDOW
from keystead.identifiers import OperatorId
from keystead.primitives.digest import Mac, sha256
from tests.simulators.signers import Signer

Vector = dict[str, Any]
_KEY = bytes(range(32))
_NOW = 1_790_000_000_000
_BODY = b'{"KeyId":"alias/payroll","Plaintext":"aGVsbG8="}'
_AUDIENCE = OperatorId(bytes(range(16, 32)))
_HEAD = 65
"""The size of everything before the shared claims."""
_STANDING = StandingClaims(
    principal="arn:aws:iam::111122223333:root",
    account="111122223333",
    region="eu-central-1",
    action="Encrypt",
    audience=_AUDIENCE,
    context={"aws:sourceip": "192.0.2.7", "aws:securetransport": "true"},
)

_POLICY = '{"Statement":{"Effect":"Allow","Action":"kms:Encrypt","Resource":"*"}}'
_OF_A_SESSION = msgspec.structs.replace(
    _STANDING,
    principal="arn:aws:sts::111122223333:assumed-role/payroll/nightly",
    context={"aws:userid": "AROAPAYROLLPAYROLL:nightly", "aws:principaltag/team": "red"},
    attached=AttachedClaims("AROAPAYROLLPAYROLL", "arn:aws:iam::111122223333:role/payroll", (_POLICY,), "", (_POLICY,)),
)
_OF_A_POLICY = msgspec.structs.replace(
    _STANDING, action="PutKeyPolicy", existing={"arn:aws:iam::111122223333:role/payroll": "AROAPAYROLLPAYROLL"}
)
_OF_A_LIMITED_ACCOUNT = msgspec.structs.replace(_STANDING, account_policies=(_POLICY,))
_FORWARDED = msgspec.structs.replace(_STANDING, chain=(bytes(32),))
_WITH_A_DEFAULT_KEY = msgspec.structs.replace(_STANDING, action="Keystead.Encrypt", default_key="alias/payroll")


def generate() -> list[Vector]:
    """Return a vector for each valid or invalid case."""
    proof = _proof()
    fields = list(msgspec.structs.astuple(_STANDING)[:-1])
    flipped = bytearray(proof)
    flipped[40] ^= 1
    return [
        _vector("ok", "ok", proof),
        _vector("ok: of a session", "ok", _proof(_OF_A_SESSION)),
        _vector("ok: names who exist", "ok", _proof(_OF_A_POLICY)),
        _vector("ok: of an account with a policy", "ok", _proof(_OF_A_LIMITED_ACCOUNT)),
        _vector("ok: with a default key", "ok", _proof(_WITH_A_DEFAULT_KEY)),
        _vector("ok: last millisecond", "ok", proof, now=_NOW + LIFETIME - 1),
        _vector("ok: voucher's clock ahead", "ok", proof, now=_NOW - SKEW),
        _vector("expired", "ProofExpired", proof, now=_NOW + LIFETIME),
        _vector("from the future", "ProofExpired", proof, now=_NOW - SKEW - 1),
        _vector("meant to live too long", "ProofExpired", _proof(lifetime=LIFETIME + 1)),
        _vector("given to another front end", "WrongAudience", proof, audience=bytes(16)),
        _vector("other body", "WrongBody", proof, body=_BODY + b" "),
        _vector("other key", "ProofForged", _proof(key=bytes(32))),
        _vector("flipped bit", "ProofForged", bytes(flipped)),
        _vector("empty", "ProofForged", b""),
        _vector("truncated by one byte", "ProofForged", proof[:-1]),
        _vector("trailing byte", "ProofForged", proof + b"\x00"),
        _vector("authentic: other version", "FormatError", _authenticated(b"\x03" + proof[1:-32])),
        _vector("authentic: version 2 without a signature", "FormatError", _authenticated(b"\x02" + proof[1:-32])),
        _vector("authentic: trailing byte", "FormatError", _authenticated(proof[:-32] + b"\x00")),
        _vector("authentic: head alone", "FormatError", _authenticated(proof[:_HEAD])),
        _vector("authentic: head truncated by one byte", "FormatError", _authenticated(proof[: _HEAD - 1])),
        _vector("authentic: additional field", "FormatError", _written(proof, [*fields, 0])),
        _vector("authentic: empty default key", "FormatError", _written(proof, [*fields, ""])),
        _vector("authentic: chain in use", "FormatError", _written(proof, [*fields[:7], [b"link"], *fields[8:]])),
        _vector("authentic: more names than there can be", "FormatError", _naming(proof, map(str, range(2185)))),
        _vector("authentic: a name that is too long", "FormatError", _naming(proof, ["a" * 641])),
        _vector("authentic: short audience", "FormatError", _written(proof, [*fields[:4], bytes(15), *fields[5:]])),
        _vector("authentic: length in more bytes than needed", "FormatError", _authenticated(_wide(proof))),
        *_signed(),
    ]


def _signed() -> list[Vector]:
    """Return the vectors of proofs with the client's own signature."""
    owner, region, digest = Signer(), _STANDING.region, sha256(_BODY)
    signature = owner.sign("Encrypt", digest, _NOW, region)
    sent = CODEC.decode(signature)
    headers = dict(zip(sent.names.split(";"), sent.values, strict=True))

    def vector(name: str, outcome: str, shown: bytes, standing: StandingClaims = _STANDING) -> Vector:
        return _vector(f"signed: {name}", outcome, _proof(standing, signature=shown))

    def altered(**fields: object) -> bytes:
        return CODEC.encode(msgspec.structs.replace(sent, **fields))

    def of_headers(**changed: bytes) -> bytes:
        found = headers | {name.replace("_", "-"): value for name, value in changed.items()}
        return owner.sign_headers(dict(sorted(found.items())), digest)

    early, late = _NOW + WINDOW, _NOW - WINDOW
    return [
        vector("ok", "ok", signature),
        vector("ok: with another header", "ok", of_headers(content_type=b"application/x-amz-json-1.1")),
        vector("ok: five minutes late", "ok", owner.sign("Encrypt", digest, late, region)),
        vector("ok: five minutes early", "ok", owner.sign("Encrypt", digest, early, region)),
        vector("too late", "ProofExpired", owner.sign("Encrypt", digest, late - 1000, region)),
        vector("too early", "ProofExpired", owner.sign("Encrypt", digest, early + 1000, region)),
        vector("another body", "WrongSignature", owner.sign("Encrypt", bytes(32), _NOW, region)),
        vector("another operation", "WrongSignature", owner.sign("DescribeKey", digest, _NOW, region)),
        vector("another service's operation", "WrongSignature", of_headers(x_amz_target=b"DynamoDB_20120810.Encrypt")),
        vector("another region", "WrongSignature", owner.sign("Encrypt", digest, _NOW, "us-east-1")),
        vector("all regions", "WrongSignature", owner.sign("Encrypt", digest, _NOW, "*")),
        vector("two regions", "WrongSignature", owner.sign("Encrypt", digest, _NOW, f"{region},us-east-1")),
        vector("another service", "WrongSignature", owner.sign_headers(headers, digest, "sts")),
        vector("another public key", "WrongSignature", altered(public=Signer(2).public)),
        vector("a service acts for the client", "WrongSignature", signature, _FORWARDED),
        vector("malformed public key", "FormatError", altered(public=owner.public[:-1])),
        vector("point not on the curve", "FormatError", altered(public=owner.public[:-1] + b"\x00")),
        vector("header of two lines", "FormatError", of_headers(host=b"localhost\nx-amz-user:me")),
        vector("header without a value", "FormatError", altered(values=sent.values[:-1])),
        vector("headers not in order", "FormatError", altered(names=";".join(reversed(sent.names.split(";"))))),
        vector("no target", "FormatError", owner.sign_headers({n: headers[n] for n in list(headers)[:-1]}, digest)),
        vector("no time", "FormatError", altered(values=(sent.values[0], b"yesterday", *sent.values[2:]))),
        vector("trailing byte", "FormatError", signature + b"\x00"),
    ]


def _proof(
    standing: StandingClaims = _STANDING, *, lifetime: int = LIFETIME, key: bytes = _KEY, signature: bytes = b""
) -> bytes:
    proof_id, digest = bytes(range(32, 48)), sha256(_BODY)
    return Prover(key).prove(encoded(standing), proof_id, digest, _NOW, _NOW + lifetime, signature)


def _naming(proof: bytes, names: Iterable[str]) -> bytes:
    return _written(proof, [*msgspec.structs.astuple(_STANDING)[:9], dict.fromkeys(names, "")])


def _authenticated(stated: bytes) -> bytes:
    return stated + Mac(_KEY).tag(stated)


def _written(proof: bytes, fields: list[object]) -> bytes:
    return _authenticated(proof[:_HEAD] + msgspec.msgpack.encode(fields))


def _wide(proof: bytes) -> bytes:
    return proof[:_HEAD] + b"\xdc\x00" + bytes((proof[_HEAD] & 0x0F,)) + proof[_HEAD + 1 : -32]


def _vector(
    name: str, outcome: str, proof: bytes, audience: bytes = _AUDIENCE, body: bytes = _BODY, now: int = _NOW
) -> Vector:
    return {
        "name": name,
        "outcome": outcome,
        "proof_key": _KEY.hex(),
        "proof": proof.hex(),
        "audience": audience.hex(),
        "body": body.decode(),
        "now": now,
    }
