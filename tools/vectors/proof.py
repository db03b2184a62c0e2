"""Generates the vectors of ``spec/proof.md``."""

from collections.abc import Iterable
from typing import Any

import msgspec

from keystead.core.protocols.proof import (
    MAX_CLOCK_SKEW_MS,
    PROOF_LIFETIME_MS,
    AuthenticationProofIssuer,
    CallerClaims,
    IdentityPolicyClaims,
    encode_caller_claims,
)
from keystead.core.protocols.sigv4.client_signature import CLIENT_SIGNATURE_CODEC
from keystead.core.protocols.sigv4.verification import MAX_REQUEST_TIME_SKEW_MS
from keystead.identifiers import OperatorId
from keystead.primitives.digest import Mac, sha256
from tests.simulators.signers import Signer

Vector = dict[str, Any]
_KEY = bytes(range(32))
_NOW = 1_790_000_000_000
_BODY = b'{"KeyId":"alias/payroll","Plaintext":"aGVsbG8="}'
_AUDIENCE = OperatorId(bytes(range(16, 32)))
_HEADER_BYTES = 65
"""The size of everything before the shared claims."""
_SHARED_CLAIMS = CallerClaims(
    principal="arn:aws:iam::111122223333:root",
    account="111122223333",
    region="eu-central-1",
    action="Encrypt",
    audience=_AUDIENCE,
    context={"aws:sourceip": "192.0.2.7", "aws:securetransport": "true"},
)

_POLICY = '{"Statement":{"Effect":"Allow","Action":"kms:Encrypt","Resource":"*"}}'
_SESSION_CLAIMS = msgspec.structs.replace(
    _SHARED_CLAIMS,
    principal="arn:aws:sts::111122223333:assumed-role/payroll/nightly",
    context={"aws:userid": "AROAPAYROLLPAYROLL:nightly", "aws:principaltag/team": "red"},
    attached=IdentityPolicyClaims(
        "AROAPAYROLLPAYROLL", "arn:aws:iam::111122223333:role/payroll", (_POLICY,), "", (_POLICY,)
    ),
)
_PUT_POLICY_CLAIMS = msgspec.structs.replace(
    _SHARED_CLAIMS,
    action="PutKeyPolicy",
    existing_principals={"arn:aws:iam::111122223333:role/payroll": "AROAPAYROLLPAYROLL"},
)
_ACCOUNT_POLICY_CLAIMS = msgspec.structs.replace(_SHARED_CLAIMS, account_policies=(_POLICY,))
_FORWARDED = msgspec.structs.replace(_SHARED_CLAIMS, chain=(bytes(32),))
_DEFAULT_KEY_CLAIMS = msgspec.structs.replace(_SHARED_CLAIMS, action="Keystead.Encrypt", default_key="alias/payroll")


def generate() -> list[Vector]:
    """Return a vector for each valid or invalid case."""
    proof = _make_proof()
    fields = list(msgspec.structs.astuple(_SHARED_CLAIMS)[:-1])
    flipped = bytearray(proof)
    flipped[40] ^= 1
    return [
        _make_vector("ok", "ok", proof),
        _make_vector("ok: of a session", "ok", _make_proof(_SESSION_CLAIMS)),
        _make_vector("ok: names who exist", "ok", _make_proof(_PUT_POLICY_CLAIMS)),
        _make_vector("ok: of an account with a policy", "ok", _make_proof(_ACCOUNT_POLICY_CLAIMS)),
        _make_vector("ok: with a default key", "ok", _make_proof(_DEFAULT_KEY_CLAIMS)),
        _make_vector("ok: last millisecond", "ok", proof, now=_NOW + PROOF_LIFETIME_MS - 1),
        _make_vector("ok: voucher's clock ahead", "ok", proof, now=_NOW - MAX_CLOCK_SKEW_MS),
        _make_vector("expired", "ProofExpired", proof, now=_NOW + PROOF_LIFETIME_MS),
        _make_vector("from the future", "ProofExpired", proof, now=_NOW - MAX_CLOCK_SKEW_MS - 1),
        _make_vector("meant to live too long", "ProofExpired", _make_proof(lifetime=PROOF_LIFETIME_MS + 1)),
        _make_vector("given to another front end", "WrongAudience", proof, audience=bytes(16)),
        _make_vector("other body", "WrongBody", proof, body=_BODY + b" "),
        _make_vector("other key", "ProofForged", _make_proof(key=bytes(32))),
        _make_vector("flipped bit", "ProofForged", bytes(flipped)),
        _make_vector("empty", "ProofForged", b""),
        _make_vector("truncated by one byte", "ProofForged", proof[:-1]),
        _make_vector("trailing byte", "ProofForged", proof + b"\x00"),
        _make_vector("authentic: other version", "FormatError", _append_mac(b"\x03" + proof[1:-32])),
        _make_vector("authentic: version 2 without a signature", "FormatError", _append_mac(b"\x02" + proof[1:-32])),
        _make_vector("authentic: trailing byte", "FormatError", _append_mac(proof[:-32] + b"\x00")),
        _make_vector("authentic: head alone", "FormatError", _append_mac(proof[:_HEADER_BYTES])),
        _make_vector("authentic: head truncated by one byte", "FormatError", _append_mac(proof[: _HEADER_BYTES - 1])),
        _make_vector("authentic: additional field", "FormatError", _replace_claims(proof, [*fields, 0])),
        _make_vector("authentic: empty default key", "FormatError", _replace_claims(proof, [*fields, ""])),
        _make_vector(
            "authentic: chain in use", "FormatError", _replace_claims(proof, [*fields[:7], [b"link"], *fields[8:]])
        ),
        _make_vector(
            "authentic: more names than there can be",
            "FormatError",
            _replace_principal_names(proof, map(str, range(2185))),
        ),
        _make_vector("authentic: a name that is too long", "FormatError", _replace_principal_names(proof, ["a" * 641])),
        _make_vector(
            "authentic: short audience", "FormatError", _replace_claims(proof, [*fields[:4], bytes(15), *fields[5:]])
        ),
        _make_vector(
            "authentic: length in more bytes than needed", "FormatError", _append_mac(_pad_array_length(proof))
        ),
        *_generate_signature_vectors(),
    ]


def _generate_signature_vectors() -> list[Vector]:
    """Return the vectors of proofs with the client's own signature."""
    owner, region, digest = Signer(), _SHARED_CLAIMS.region, sha256(_BODY)
    signature = owner.sign("Encrypt", digest, _NOW, region)
    sent = CLIENT_SIGNATURE_CODEC.decode(signature)
    headers = dict(zip(sent.names.split(";"), sent.values, strict=True))

    def vector(name: str, outcome: str, shown: bytes, standing: CallerClaims = _SHARED_CLAIMS) -> Vector:
        return _make_vector(f"signed: {name}", outcome, _make_proof(standing, signature=shown))

    def altered(**fields: object) -> bytes:
        return CLIENT_SIGNATURE_CODEC.encode(msgspec.structs.replace(sent, **fields))

    def of_headers(**changed: bytes) -> bytes:
        found = headers | {name.replace("_", "-"): value for name, value in changed.items()}
        return owner.sign_headers(dict(sorted(found.items())), digest)

    early, late = _NOW + MAX_REQUEST_TIME_SKEW_MS, _NOW - MAX_REQUEST_TIME_SKEW_MS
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


def _make_proof(
    standing: CallerClaims = _SHARED_CLAIMS,
    *,
    lifetime: int = PROOF_LIFETIME_MS,
    key: bytes = _KEY,
    signature: bytes = b"",
) -> bytes:
    proof_id, digest = bytes(range(32, 48)), sha256(_BODY)
    return AuthenticationProofIssuer(key).issue_proof(
        encode_caller_claims(standing), proof_id, digest, _NOW, _NOW + lifetime, signature
    )


def _replace_principal_names(proof: bytes, names: Iterable[str]) -> bytes:
    return _replace_claims(proof, [*msgspec.structs.astuple(_SHARED_CLAIMS)[:9], dict.fromkeys(names, "")])


def _append_mac(stated: bytes) -> bytes:
    return stated + Mac(_KEY).compute_tag(stated)


def _replace_claims(proof: bytes, fields: list[object]) -> bytes:
    return _append_mac(proof[:_HEADER_BYTES] + msgspec.msgpack.encode(fields))


def _pad_array_length(proof: bytes) -> bytes:
    return proof[:_HEADER_BYTES] + b"\xdc\x00" + bytes((proof[_HEADER_BYTES] & 0x0F,)) + proof[_HEADER_BYTES + 1 : -32]


def _make_vector(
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
