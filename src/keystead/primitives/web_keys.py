"""Public keys as JWK (RFC 7517), and the signatures of identity providers' tokens (RFC 7518, section 3).

The key determines the algorithms, not the token. This stops algorithm confusion: a token cannot select ``none``, or an
HMAC with the public key as its secret.
"""

from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Mapping
from types import MappingProxyType
from typing import Final

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey, RSAPublicNumbers
from cryptography.hazmat.primitives.asymmetric.utils import encode_dss_signature
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_der_public_key

from keystead.errors import FormatError, SignatureError
from keystead.primitives.public_keys import verify

_KMS_ALGORITHM_NAMES: Final = MappingProxyType(
    {
        **{f"RS{size}": f"RSASSA_PKCS1_V1_5_SHA_{size}" for size in (256, 384, 512)},
        **{f"PS{size}": f"RSASSA_PSS_SHA_{size}" for size in (256, 384, 512)},
        **{f"ES{size}": f"ECDSA_SHA_{size}" for size in (256, 384, 512)},
        "EdDSA": "ED25519_SHA_512",
    }
)
"""The AWS KMS name of each algorithm, by its name in RFC 7518 or RFC 8037."""
_CURVES: Final[Mapping[str, tuple[ec.EllipticCurve, str]]] = MappingProxyType(
    {"P-256": (ec.SECP256R1(), "ES256"), "P-384": (ec.SECP384R1(), "ES384"), "P-521": (ec.SECP521R1(), "ES512")}
)
_EXPORTED_CURVES: Final = MappingProxyType(
    {curve.name: (name, algorithm) for name, (curve, algorithm) in _CURVES.items()}
    | {"secp256k1": ("secp256k1", "ES256K")}
)
"""The JWK name and the signature algorithm of each curve. The last one is from RFC 8812."""
_ECDSA_COMPONENT_BYTES: Final = MappingProxyType({"ES256": 32, "ES384": 48, "ES512": 66})
"""Size of each of the two integers in an ECDSA signature."""
_RSA_ALGORITHMS: Final = tuple(name for name in _KMS_ALGORITHM_NAMES if name.startswith(("RS", "PS")))
_ALLOWED_RSA_BITS: Final = range(2_048, 8_193)
_MAX_MODULUS_BYTES: Final = 1_024
_MAX_EXPONENT_BITS: Final = 33
"""Providers use 65,537. With an exponent as long as the modulus, a verification takes hundreds of times longer."""


def decode_base64url(text: str) -> bytes:
    """Decode canonical base64url without padding (RFC 7515, section 2); raises FormatError."""
    encoded = text.encode("ascii", "replace")
    try:
        content = urlsafe_b64decode(encoded + b"=" * (-len(encoded) % 4))
    except ValueError:
        raise FormatError("not base64url") from None
    if urlsafe_b64encode(content).rstrip(b"=") != encoded:
        raise FormatError("not canonical base64url")
    return content


def is_supported_algorithm(name: object) -> bool:
    """Whether this is the name of a supported signature algorithm."""
    return isinstance(name, str) and name in _KMS_ALGORITHM_NAMES


def load_json_web_key(members: Mapping[str, object]) -> tuple[tuple[str, ...], bytes]:
    """Return the permitted algorithms of a JSON Web Key, and the key as SubjectPublicKeyInfo.

    Raises FormatError if it is not a public key of a known type, or too short.
    """
    try:
        match members.get("kty"), members.get("crv"):
            case "RSA", _:
                modulus, exponent = _read_integer(members, "n"), _read_integer(members, "e")
                if modulus.bit_length() not in _ALLOWED_RSA_BITS:
                    raise FormatError("an RSA key must have 2,048 to 8,192 bits")
                if exponent.bit_length() > _MAX_EXPONENT_BITS:
                    raise FormatError(f"the exponent of an RSA key must have at most {_MAX_EXPONENT_BITS} bits")
                return _select_algorithms(members, *_RSA_ALGORITHMS), _encode_public_key(
                    RSAPublicNumbers(exponent, modulus).public_key()
                )
            case "EC", str(name) if name in _CURVES:
                curve, algorithm = _CURVES[name]
                numbers = ec.EllipticCurvePublicNumbers(_read_integer(members, "x"), _read_integer(members, "y"), curve)
                return _select_algorithms(members, algorithm), _encode_public_key(numbers.public_key())
            case "OKP", "Ed25519":
                key = Ed25519PublicKey.from_public_bytes(_read_bytes(members, "x"))
                return _select_algorithms(members, "EdDSA"), _encode_public_key(key)
            case _:
                raise FormatError("not an RSA, EC or Ed25519 key")
    except ValueError:
        raise FormatError("the key's parameters do not form a valid public key") from None


def build_json_web_key(public: bytes, key_id: str, *, is_for_signing: bool) -> dict[str, str]:
    """Return a SubjectPublicKeyInfo as a JSON Web Key (RFC 7518, section 6, and RFC 8037); raises FormatError.

    It names an algorithm only if the key allows just one.
    """
    try:
        key = load_der_public_key(public)
    except ValueError, UnsupportedAlgorithm:
        key = None
    if isinstance(key, RSAPublicKey):
        numbers = key.public_numbers()
        members = {"kty": "RSA", "n": _encode_integer(numbers.n), "e": _encode_integer(numbers.e)}
    elif isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name in _EXPORTED_CURVES:
        (curve, algorithm), point = _EXPORTED_CURVES[key.curve.name], key.public_numbers()
        x, y = (_encode_integer(coordinate, key.curve.key_size) for coordinate in (point.x, point.y))
        members = {"kty": "EC", "crv": curve, "x": x, "y": y} | ({"alg": algorithm} if is_for_signing else {})
    elif isinstance(key, Ed25519PublicKey):
        members = {"kty": "OKP", "crv": "Ed25519", "x": _encode_base64url(key.public_bytes_raw()), "alg": "EdDSA"}
    else:
        raise FormatError("not an RSA, EC or Ed25519 key")
    return {"kid": key_id, "use": "sig" if is_for_signing else "enc", **members}


def _encode_integer(number: int, bits: int = 0) -> str:
    """Encode a number in as few bytes as possible, or in as many as ``bits`` need."""
    return _encode_base64url(number.to_bytes(((bits or number.bit_length()) + 7) // 8, "big"))


def _encode_base64url(content: bytes) -> str:
    return urlsafe_b64encode(content).rstrip(b"=").decode()


def verify_web_signature(algorithm: str, public: bytes, message: bytes, signature: bytes) -> None:
    """Raise SignatureError unless the signature verifies under a key that ``load_json_web_key`` returned."""
    key = load_der_public_key(public)
    # The identity store may hold a key that was registered without this limit.
    if isinstance(key, RSAPublicKey) and key.public_numbers().e.bit_length() > _MAX_EXPONENT_BITS:
        raise SignatureError("the key's exponent is too long")
    size = _ECDSA_COMPONENT_BYTES.get(algorithm)
    if size is not None:
        if len(signature) != 2 * size:
            raise SignatureError("the signature has the wrong size")
        both = (int.from_bytes(part, "big") for part in (signature[:size], signature[size:]))
        signature = encode_dss_signature(*both)
    verify(public, _KMS_ALGORITHM_NAMES[algorithm], "RAW", message, signature)


def _select_algorithms(members: Mapping[str, object], *of_key_type: str) -> tuple[str, ...]:
    """Return the algorithm that a key names, or else all algorithms of its type."""
    selected = tuple([name for name in of_key_type if members.get("alg", name) == name])
    if not selected:
        raise FormatError("the key's alg member is unsupported or does not match its key type")
    return selected


def _read_bytes(members: Mapping[str, object], name: str) -> bytes:
    text = members.get(name)
    if not isinstance(text, str):
        raise FormatError(f"the key has no {name} member")
    try:
        return decode_base64url(text.rstrip("="))  # some providers pad, although RFC 7518 forbids it
    except FormatError as error:
        raise FormatError(f"the key's {name} member is {error}") from None


def _read_integer(members: Mapping[str, object], name: str) -> int:
    octets = _read_bytes(members, name)
    if len(octets) > _MAX_MODULUS_BYTES + 1:
        raise FormatError(f"the key's {name} member is too long")
    return int.from_bytes(octets, "big")


def _encode_public_key(key: RSAPublicKey | ec.EllipticCurvePublicKey | Ed25519PublicKey) -> bytes:
    return key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
