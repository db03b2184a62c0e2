"""Keys and signatures of identity providers, with the examples of the standards and against the library."""

from base64 import urlsafe_b64encode

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, x25519
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature
from cryptography.hazmat.primitives.hashes import SHA512
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from keystead.errors import FormatError, SignatureError
from keystead.primitives.web_keys import build_json_web_key, decode_base64url, load_json_web_key, verify_web_signature

MODULUS = (
    "ofgWCuLjybRlzo0tZWJjNiuSfb4p4fAkd_wWJcyQoTbji9k0l8W26mPddxHmfHQp-Vaw-4qPCJrcS2mJPMEzP1Pt0Bm4d4QlL-yRT-SFd2lZS-pCgNMs"
    "D1W_YpRPEwOWvG6b32690r2jZ47soMZo9wGzjb_7OMg0LOL-bSf63kpaSHSXndS5z5rexMdbBYUsLA9e-KXBdQOS-UTo7WTBEMa2R2CapHg665xsmtdV"
    "MTBQY4uDZlxvb3qCo5ZwKh9kG4LT6_I5IhlJH7aGhyxXFvUK-DWNmoudF8NAco9_h9iaGNj8q2ethFkMLs91kzk2PAcDTW9gb54h4FRWyuXpoQ"
)
RSA = {"kty": "RSA", "n": MODULUS, "e": "AQAB"}
"""RFC 7515, appendix A.2."""
RSA_SIGNATURE = (
    "cC4hiUPoj9Eetdgtv3hF80EGrhuB__dzERat0XF9g2VtQgr9PJbu3XOiZj5RZmh7AAuHIm4Bh-0Qc_lF5YKt_O8W2Fp5jujGbds9uJdbF9CUAr7t1dnZ"
    "cAcQjbKBYNX4BAynRFdiuB--f_nZLgrnbyTyWzO75vRK5h6xBArLIARNPvkSjtQBMHlb1L07Qe7K0GarZRmB_eSN9383LcOLn6_dO--xi12jzDwusC-e"
    "OkHWEsqtFZESc6BfI7noOPqvhJ1phCnvWh6IeYI2w9QOYEUipUTI8np6LbgGY9Fs98rqVt5AXLIhWkWywlVmtVrBp0igcN_IoypGlUPQGe77Rw"
)
RSA_TOKEN = (
    "eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ",
    RSA_SIGNATURE,
)
EC = {
    "kty": "EC",
    "crv": "P-256",
    "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU",
    "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0",
}
"""Appendix A.3."""
EC_TOKEN = (
    "eyJhbGciOiJFUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ",
    "DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q",
)
ED = {"kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}
"""RFC 8037, appendix A."""
ED_TOKEN = (
    "eyJhbGciOiJFZERTQSJ9.RXhhbXBsZSBvZiBFZDI1NTE5IHNpZ25pbmc",
    "hgyY0il_MGCjP0JzlnLWG1PPOt7-09PGcvMg3AIbQR6dWbhijcNR4ki4iylGjg5BhVsPt9g7sVvpAr_MuM0KAg",
)


@pytest.mark.parametrize(
    ("key", "algorithm", "token"), [(RSA, "RS256", RSA_TOKEN), (EC, "ES256", EC_TOKEN), (ED, "EdDSA", ED_TOKEN)]
)
def test_the_examples_of_the_standards_verify(key, algorithm, token):
    (found, *_), public = load_json_web_key(key)
    assert found == algorithm
    signed, signature = token[0].encode(), decode_base64url(token[1])
    verify_web_signature(found, public, signed, signature)
    for message, other in ((signed + b"a", signature), (signed, signature[:-1]), (signed, b""), (b"", signature)):
        with pytest.raises(SignatureError):
            verify_web_signature(found, public, message, other)


def test_numbers_with_leading_zeros_keep_their_size():
    """Those of P-521 have 66 bytes, and the library's signatures none."""
    private = ec.generate_private_key(ec.SECP521R1())
    numbers = private.public_key().public_numbers()
    x, y = (urlsafe_b64encode(one.to_bytes(66, "big")).decode().rstrip("=") for one in (numbers.x, numbers.y))
    (algorithm,), public = load_json_web_key({"kty": "EC", "crv": "P-521", "x": x, "y": y})
    both = decode_dss_signature(private.sign(b"message", ec.ECDSA(SHA512())))
    verify_web_signature(algorithm, public, b"message", b"".join([one.to_bytes(66, "big") for one in both]))


@pytest.mark.parametrize(
    "key",
    [
        {},
        {"kty": "oct", "k": "AQAB"},
        {**RSA, "alg": "HS256"},
        {**RSA, "alg": "ES256"},
        {**RSA, "alg": "none"},
        {**RSA, "alg": ["RS256"]},
        {**RSA, "n": MODULUS[:200]},
        {**RSA, "n": MODULUS * 5},
        {**RSA, "e": "AA"},
        {**RSA, "e": 65537},
        {**EC, "y": EC["x"]},
        {**EC, "crv": "secp256k1"},
        {**EC, "crv": ["P-256"]},
        {**EC, "alg": "ES384"},
        {**ED, "x": "AQAB"},
        {**ED, "crv": "X25519"},
    ],
)
def test_other_keys_are_refused(key):
    with pytest.raises(FormatError):
        load_json_web_key(key)


@pytest.mark.parametrize("text", ["AQAB=", "AQ+B", "AQ/B", "A", "AR", "AQ B", "AQ\nB", "AQAé"])
def test_only_canonical_base64url_is_accepted(text):
    """Otherwise a token could be written in several ways."""
    with pytest.raises(FormatError):
        decode_base64url(text)


def test_an_ecdsa_signature_has_only_one_encoding():
    _, public = load_json_web_key(EC)
    signature = decode_base64url(EC_TOKEN[1])
    padded = signature[:32] + b"\0" + signature[32:]
    with pytest.raises(SignatureError):
        verify_web_signature("ES256", public, EC_TOKEN[0].encode(), padded)


def export(private, *, is_for_signing=True):
    public = private.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return build_json_web_key(public, "id", is_for_signing=is_for_signing)


@pytest.mark.parametrize(
    ("private", "algorithm"),
    [
        (ec.derive_private_key(379, ec.SECP256R1()), "ES256"),  # its x begins with a zero byte
        (ec.derive_private_key(7, ec.SECP384R1()), "ES384"),
        (ec.derive_private_key(1, ec.SECP521R1()), "ES512"),  # likewise
        (ec.derive_private_key(7, ec.SECP256K1()), "ES256K"),
        (ed25519.Ed25519PrivateKey.from_private_bytes(bytes(32)), "EdDSA"),
    ],
)
def test_pyjwt_verifies_with_an_exported_key(private, algorithm) -> None:
    token = jwt.encode({"sub": "user"}, jwt.Key.load(private, algorithm), algorithm)
    assert jwt.decode(token, jwt.PyJWK(export(private)), [algorithm]) == {"sub": "user"}


def test_an_exported_key_claims_no_algorithm_that_it_may_not_have() -> None:
    _, public = load_json_web_key(RSA)
    assert build_json_web_key(public, "id", is_for_signing=True) == RSA | {"kid": "id", "use": "sig"}
    agreement = export(ec.derive_private_key(7, ec.SECP256R1()), is_for_signing=False)
    assert (agreement["use"], agreement.get("alg")) == ("enc", None)
    with pytest.raises(FormatError):
        export(x25519.X25519PrivateKey.from_private_bytes(bytes(32)))
