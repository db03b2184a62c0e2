"""Signs a JSON Web Token with an RSA key in Keystead, and verifies it offline with PyJWT.

Usage: python signed_token.py sign KEY SUBJECT
       python signed_token.py verify JWKS-FILE < TOKEN
"""

import hashlib
import json
import sys
import time
from base64 import urlsafe_b64encode
from pathlib import Path

import boto3
import jwt

AUDIENCE = "shop"
LIFETIME_SECONDS = 300


def encode_base64url(content: bytes) -> str:
    """Encode one part of a token."""
    return urlsafe_b64encode(content).rstrip(b"=").decode()


def sign(key: str, subject: str) -> str:
    """Return a token. The private key stays in Keystead, which sees only a digest."""
    kms = boto3.client("kms")
    key_id = kms.describe_key(KeyId=f"alias/{key}")["KeyMetadata"]["KeyId"]
    header = {"typ": "JWT", "alg": "RS256", "kid": key_id}
    claims = {"sub": subject, "aud": AUDIENCE, "exp": int(time.time()) + LIFETIME_SECONDS}
    signed = ".".join(encode_base64url(json.dumps(part).encode()) for part in (header, claims))
    signature = kms.sign(
        KeyId=key_id,
        Message=hashlib.sha256(signed.encode()).digest(),
        MessageType="DIGEST",
        SigningAlgorithm="RSASSA_PKCS1_V1_5_SHA_256",
    )["Signature"]
    return f"{signed}.{encode_base64url(signature)}"


def verify(key_set: str, token: str) -> str:
    """Return the subject of a valid token. ``key_set`` is what ``keystead key public --jwks`` has printed."""
    key = jwt.PyJWKSet.from_json(key_set)[jwt.get_unverified_header(token)["kid"]]
    return jwt.decode(token, key, algorithms=["RS256"], audience=AUDIENCE, options={"require": ["exp", "sub"]})["sub"]


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["sign", name, user]:
            print(sign(name, user))
        case ["verify", file]:
            print(verify(Path(file).read_text(), sys.stdin.read().strip()))
        case _:
            sys.exit(__doc__)
