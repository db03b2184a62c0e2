"""Published test vectors for our layer above the cryptography library.

The package ``cryptography-vectors`` contains them: NIST's CAVP, RFC 4231, PKCS #1, the Ed25519 authors' vectors, and
known answers for FIPS 203 and FIPS 204.
"""

import hashlib
from collections import Counter
from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any

import pytest
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, mldsa, mlkem, rsa
from cryptography.hazmat.primitives.asymmetric.utils import encode_dss_signature
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA512
from cryptography.hazmat.primitives.kdf.hkdf import HKDFExpand
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat
from cryptography_vectors import open_vector_file

from keystead.errors import FormatError, SignatureError
from keystead.primitives import private_keys, public_keys
from keystead.primitives.digest import compute_hmac
from keystead.primitives.private_keys import PrivateKey

CURVES: dict[str, ec.EllipticCurve] = {
    "ECC_NIST_P256": ec.SECP256R1(),
    "ECC_NIST_P384": ec.SECP384R1(),
    "ECC_NIST_P521": ec.SECP521R1(),
    "ECC_SECG_P256K1": ec.SECP256K1(),
}
SIZES = {"ECC_NIST_P256": 32, "ECC_NIST_P384": 48, "ECC_NIST_P521": 66, "ECC_SECG_P256K1": 32}
RAW_PUBLIC_KEY_TYPES: dict[str, Any] = {
    "ML_DSA_44": mldsa.MLDSA44PublicKey,
    "ML_DSA_65": mldsa.MLDSA65PublicKey,
    "ML_DSA_87": mldsa.MLDSA87PublicKey,
    "ML_KEM_768": mlkem.MLKEM768PublicKey,
    "ML_KEM_1024": mlkem.MLKEM1024PublicKey,
    "ECC_NIST_EDWARDS25519": ed25519.Ed25519PublicKey,
}
Vector = dict[str, str]


def read_nist_vectors(file: str) -> Iterator[tuple[str, Vector]]:
    """Yield the vectors in a file of NIST's format, each with its section.

    A vector has lines ``name = value``, and ends at an empty line or a repeated name. Values that a section states
    once, such as an RSA modulus, are added to each of its vectors.
    """
    section, shared, vector = "", {}, {}
    heading = False
    with open_vector_file(file, "r") as lines:
        for line in lines:
            text = line.strip()
            name, _, value = (part.strip() for part in text.partition("="))
            if text.startswith("["):
                section, shared = (section if heading else "") + text, {}
            elif not text and vector.keys() <= {"n", "p", "q"}:
                shared, vector = shared | vector, {}
            elif name in vector or (not text and vector):
                yield section, shared | vector
                vector = {}
            if text and text[0] not in "[#":
                vector[name] = value
            heading = text.startswith("[")
    if vector:
        yield section, shared | vector


def decode_hex_members(vector: Mapping[str, str], *names: str) -> tuple[bytes, ...]:
    """Return hexadecimal members as bytes."""
    return tuple(bytes.fromhex(vector[name]) for name in names)


def encode_spki(key: Any) -> bytes:
    """Return a public key as SubjectPublicKeyInfo."""
    return bytes(key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo))


def encode_point_as_spki(spec: str, x: str, y: str) -> bytes:
    """Return a point as SubjectPublicKeyInfo, on the curve or not."""
    some = encode_spki(ec.generate_private_key(CURVES[spec]).public_key())
    size = SIZES[spec]
    return some[: -2 * size] + int(x, 16).to_bytes(size, "big") + int(y, 16).to_bytes(size, "big")


def is_signature_valid(public: bytes, algorithm: str, message_type: str, message: bytes, signature: bytes) -> bool:
    """Whether the signature verifies."""
    try:
        public_keys.verify(public, algorithm, message_type, message, signature)
    except SignatureError:
        return False
    return True


@pytest.mark.parametrize("size", [224, 256, 384, 512])
def test_hmac(size: int) -> None:
    """RFC 4231."""
    tried = 0
    for _, vector in read_nist_vectors(f"HMAC/rfc-4231-sha{size}.txt"):
        key, message, mac = decode_hex_members(vector, "Key", "Msg", "MD")
        assert compute_hmac(key, f"HMAC_SHA_{size}", message) == mac
        tried += 1
    assert tried == 6


@pytest.mark.parametrize(
    ("file", "section", "spec", "size", "verdicts"),
    [
        ("FIPS_186-3/SigVer.rsp", "[P-256,SHA-256]", "ECC_NIST_P256", 256, {True: 3, False: 12}),
        ("FIPS_186-3/SigVer.rsp", "[P-384,SHA-384]", "ECC_NIST_P384", 384, {True: 3, False: 12}),
        ("FIPS_186-3/SigVer.rsp", "[P-521,SHA-512]", "ECC_NIST_P521", 512, {True: 3, False: 12}),
        ("SECP256K1/SigGen.txt", "[K-256,SHA-256]", "ECC_SECG_P256K1", 256, {True: 225}),
    ],
)
def test_ecdsa(file: str, section: str, spec: str, size: int, verdicts: dict[bool, int]) -> None:
    """Valid signatures, and ones with a changed message, key or half."""
    tried = Counter[bool]()
    for found, vector in read_nist_vectors(f"asymmetric/ECDSA/{file}"):
        if found != section:
            continue
        valid = vector.get("Result", "P").startswith("P")
        signature = encode_dss_signature(int(vector["R"], 16), int(vector["S"], 16))
        (message,) = decode_hex_members(vector, "Msg")
        public = encode_point_as_spki(spec, vector["Qx"], vector["Qy"])
        assert is_signature_valid(public, f"ECDSA_SHA_{size}", "RAW", message, signature) is valid, vector
        digest = hashlib.new(f"sha{size}", message).digest()
        assert is_signature_valid(public, f"ECDSA_SHA_{size}", "DIGEST", digest, signature) is valid, vector
        tried[valid] += 1
    assert tried == verdicts


@pytest.mark.parametrize(("padding", "valid"), [("15", 27), ("PSS", 0)])
def test_rsa_signatures(padding: str, valid: int) -> None:
    """Valid signatures, and ones with a changed message, key, signature or padding.

    NIST's PSS vectors have a salt of ten bytes and never verify here, where the salt is as long as the digest.
    """
    name = {"15": "RSASSA_PKCS1_V1_5_SHA", "PSS": "RSASSA_PSS_SHA"}[padding]
    tried = Counter[bool]()
    for section, vector in read_nist_vectors(f"asymmetric/RSA/FIPS_186-2/SigVer{padding}_186-3.rsp"):
        size = vector["SHAAlg"].removeprefix("SHA")
        if section not in {"[mod = 2048]", "[mod = 3072]", "[mod = 4096]"} or size not in {"256", "384", "512"}:
            continue
        public = encode_spki(rsa.RSAPublicNumbers(int(vector["e"], 16), int(vector["n"], 16)).public_key())
        message, signature = decode_hex_members(vector, "Msg", "S")
        verified = is_signature_valid(public, f"{name}_{size}", "RAW", message, signature)
        assert verified is (vector["Result"].startswith("P") and padding == "15"), vector
        tried[verified] += 1
    assert tried == Counter({True: valid, False: 162 - valid})


@pytest.mark.parametrize(
    ("file", "algorithm", "count"),
    [
        ("pkcs-1v2-1d2-vec/oaep-vect.txt", "RSAES_OAEP_SHA_1", 6),
        ("oaep-custom/oaep-sha256-sha256.txt", "RSAES_OAEP_SHA_256", 60),
    ],
)
def test_oaep(file: str, algorithm: str, count: int) -> None:
    """With the key sizes that customers can have."""
    with open_vector_file(f"asymmetric/RSA/{file}", "r") as lines:
        _, start, text = lines.read().partition("# Example")
    found: dict[str, str] = {}
    name, tried = "", 0
    for line in (*(start + text).splitlines(), "#"):
        if not line.startswith("#"):
            found[name] += line.replace(" ", "")
            continue
        if name == "Encryption" and len(found["Modulus"]) == 2048 // 4:
            message, sealed = decode_hex_members(found, "Message", "Encryption")
            names = ("Prime 1", "Prime 2", "Exponent", "Prime exponent 1", "Prime exponent 2", "Coefficient")
            key = make_rsa_key(*(found[name] for name in (*names, "Public exponent", "Modulus")))
            assert key.decrypt(algorithm, sealed) == message
            tried += 1
        name = line.strip("# :")
        found[name] = ""
    assert tried == count


@cache
def make_rsa_key(*numbers: str) -> PrivateKey:
    """Return the key with these numbers, in the order of the library's constructor."""
    *private, exponent, modulus = (int(number, 16) for number in numbers)
    key = rsa.RSAPrivateNumbers(*private, rsa.RSAPublicNumbers(exponent, modulus)).private_key()
    return PrivateKey("RSA_2048", key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption()))


def test_aes_gcm() -> None:
    """Valid ciphertexts decrypt and forged ones do not."""
    tried = Counter[bool]()
    for section, vector in read_nist_vectors("ciphers/AES/GCM/gcmDecrypt256.rsp"):
        if "[IVlen = 96]" not in section or "[Taglen = 128]" not in section:
            continue
        key, nonce, sealed, tag, aad = decode_hex_members(vector, "Key", "IV", "CT", "Tag", "AAD")
        if "FAIL" in vector:
            with pytest.raises(InvalidTag):
                AESGCM(key).decrypt(nonce, sealed + tag, aad)
        else:
            assert AESGCM(key).decrypt(nonce, sealed + tag, aad) == bytes.fromhex(vector["PT"])
        tried["FAIL" in vector] += 1
    assert tried.total() == 375
    assert tried[True] > 0 < tried[False]


@pytest.mark.parametrize(
    ("section", "spec"),
    [("[EC - SHA256]", "ECC_NIST_P256"), ("[ED - SHA384]", "ECC_NIST_P384"), ("[EE - SHA512]", "ECC_NIST_P521")],
)
def test_ecdh(section: str, spec: str) -> None:
    """Right and wrong secrets, and points that are not on the curve."""
    tried = Counter[str]()
    for found, vector in read_nist_vectors("asymmetric/ECDH/KASValidityTest_ECCStaticUnified_NOKC_ZZOnly_init.fax"):
        if found != section:
            continue
        scalar, secret = (int(vector[name], 16).to_bytes(SIZES[spec], "big") for name in ("dsIUT", "Z"))
        right = vector["Result"].startswith("P")
        try:
            agreed = PrivateKey(spec, scalar).derive_shared_secret(
                encode_point_as_spki(spec, vector["QsCAVSx"], vector["QsCAVSy"])
            )
        except FormatError:
            assert not right
            assert "Z" not in vector["Result"]
            tried["refused"] += 1
        else:
            # Of the errors in these vectors, only a wrong secret is visible in the result.
            assert agreed == secret or not right
            tried["agreed" if agreed == secret else "differs"] += 1
    assert tried.keys() == {"refused", "agreed", "differs"}


def test_ed25519() -> None:
    """Public key and signature derive from seed and message."""
    spec, algorithm = "ECC_NIST_EDWARDS25519", "ED25519_SHA_512"
    with open_vector_file("asymmetric/Ed25519/sign.input", "r") as lines:
        some = [[bytes.fromhex(part) for part in line.split(":")[:4]] for line in lines][::64]
    assert len(some) == 16
    for secret, public, message, signed in some:
        seed, signature = secret[:32], signed[:64]
        assert private_keys.derive_public_key(spec, seed)[-32:] == public
        assert PrivateKey(spec, seed).sign(algorithm, "RAW", message) == signature
        told = encode_spki(RAW_PUBLIC_KEY_TYPES[spec].from_public_bytes(public))
        assert is_signature_valid(told, algorithm, "RAW", message, signature)
        assert not is_signature_valid(told, algorithm, "RAW", message + b"x", signature)


@pytest.mark.parametrize("size", [44, 65, 87])
def test_ml_dsa(size: int) -> None:
    """The public key derives from the seed, and the signature with a context equals that of its representative."""
    spec, algorithm = f"ML_DSA_{size}", "ML_DSA_SHAKE_256"
    _, vector = next(read_nist_vectors(f"asymmetric/MLDSA/kat_MLDSA_{size}_det_pure.rsp"))
    seed, public, context, message, signed = decode_hex_members(vector, "xi", "pk", "ctx", "msg", "sm")
    signature = signed.removesuffix(message)
    told = encode_spki(RAW_PUBLIC_KEY_TYPES[spec].from_public_bytes(public))
    assert private_keys.derive_public_key(spec, seed) == told
    digest = hashlib.shake_256(public).digest(64)
    mu = hashlib.shake_256(digest + b"\x00" + bytes((len(context),)) + context + message).digest(64)
    assert is_signature_valid(told, algorithm, "EXTERNAL_MU", mu, signature)
    assert not is_signature_valid(told, algorithm, "RAW", message, signature), "RAW has an empty context"
    assert is_signature_valid(
        told, algorithm, "EXTERNAL_MU", mu, PrivateKey(spec, seed).sign(algorithm, "EXTERNAL_MU", mu)
    )


@pytest.mark.parametrize("size", [768, 1024])
def test_ml_kem(size: int) -> None:
    """The public key derives from the seed, and the secret from the encapsulation."""
    spec = f"ML_KEM_{size}"
    _, vector = next(read_nist_vectors(f"asymmetric/MLKEM/kat_MLKEM_{size}.rsp"))
    first, second, public, encapsulation, secret, bad, implied = decode_hex_members(
        vector, "d", "z", "pk", "ct", "ss", "ct_n", "ss_n"
    )
    assert private_keys.derive_public_key(spec, first + second) == encode_spki(
        RAW_PUBLIC_KEY_TYPES[spec].from_public_bytes(public)
    )
    assert PrivateKey(spec, first + second).decapsulate(encapsulation) == secret
    assert PrivateKey(spec, first + second).decapsulate(bad) == implied


def test_one_block_of_hkdf_expand_is_the_counter_mode_of_sp_800_108() -> None:
    """``primitives.derivation`` relies on it."""
    tried = 0
    for section, vector in read_nist_vectors("KDF/nist-800-108-KBKDF-CTR.txt"):
        if (
            section != "[PRF=HMAC_SHA512][CTRLOCATION=AFTER_FIXED][RLEN=8_BITS]"
            or int(vector["L"]) > SHA512.digest_size * 8
        ):
            continue
        key, fixed, output = decode_hex_members(vector, "KI", "FixedInputData", "KO")
        assert HKDFExpand(SHA512(), len(output), fixed).derive(key) == output
        tried += 1
    assert tried > 10
