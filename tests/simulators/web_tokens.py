"""Genuine and forged tokens of an OpenID Connect issuer."""

import hmac
import json
from base64 import urlsafe_b64encode
from collections.abc import Mapping
from functools import cache
from hashlib import sha256
from typing import Any

from cryptography.hazmat.primitives.asymmetric import padding, rsa
from cryptography.hazmat.primitives.hashes import SHA256, SHA384, SHA512
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

HEADER: Mapping[str, Any] = {"alg": "RS256", "kid": "1", "typ": "JWT"}


def encode_base64url(content: bytes) -> str:
    """Return base64url without padding."""
    return urlsafe_b64encode(content).rstrip(b"=").decode()


@cache
def get_signing_key(number: int = 1) -> rsa.RSAPrivateKey:
    """Return one of the RSA keys that this process caches, because generating them is slow."""
    assert number
    return rsa.generate_private_key(public_exponent=65537, key_size=2048)


def make_key_set(number: int = 1, **members: Any) -> dict[str, Any]:
    """Return the public key as a JSON Web Key Set; ``members`` adds or overrides fields of the key."""
    numbers = get_signing_key(number).public_key().public_numbers()
    modulus, exponent = (
        encode_base64url(integer.to_bytes((integer.bit_length() + 7) // 8, "big")) for integer in (numbers.n, numbers.e)
    )
    key = {"kty": "RSA", "use": "sig", "alg": "RS256", "kid": "1", "n": modulus, "e": exponent}
    return {"keys": [key | members]}


def make_signed_token(claims: Mapping[str, Any] | str, header: Mapping[str, Any] = HEADER, number: int = 1) -> str:
    """Return a signed token with these claims; a string is taken to be JSON already."""
    text = claims if isinstance(claims, str) else json.dumps(claims)
    signed = f"{encode_base64url(json.dumps(header).encode())}.{encode_base64url(text.encode())}"
    digest = {"384": SHA384, "512": SHA512}.get(header["alg"][2:], SHA256)()
    is_pss = header["alg"].startswith("PS")
    scheme = padding.PSS(padding.MGF1(digest), digest.digest_size) if is_pss else padding.PKCS1v15()
    return f"{signed}.{encode_base64url(get_signing_key(number).sign(signed.encode(), scheme, digest))}"


def make_unsigned_token(claims: Mapping[str, Any], algorithm: str = "none") -> str:
    """Return a token without a signature, whose header names an algorithm."""
    return (
        f"{encode_base64url(json.dumps({**HEADER, 'alg': algorithm}).encode())}."
        f"{encode_base64url(json.dumps(claims).encode())}."
    )


def forge_hmac_token(claims: Mapping[str, Any]) -> str:
    """Return an algorithm confusion forgery: a token with an HMAC under the public key."""
    signed = make_unsigned_token(claims, "HS256").removesuffix(".")
    public = get_signing_key().public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    return f"{signed}.{encode_base64url(hmac.digest(public, signed.encode(), sha256))}"
