"""Customers' private keys: generation, import, and their one stored form."""

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, mldsa, rsa, x25519
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_der_private_key,
)
from hypothesis import given
from hypothesis import strategies as st

from keystead.core.tokens.key_token import PRIVATE_KEY_SIZES_BY_SPEC
from keystead.errors import FormatError, SealError, SignatureError
from keystead.primitives import private_keys, public_keys
from keystead.primitives.private_keys import RSA_BITS, PrivateKey
from keystead.primitives.secret import Secret, move_to_buffer
from tests.simulators.fixed_rsa_keys import load_fixed_private_key
from tests.simulators.key_import import encode_pkcs8
from tests.simulators.simulated_host import SeededRandomness

CURVES = {
    "ECC_NIST_P256": (ec.SECP256R1(), 32),
    "ECC_NIST_P384": (ec.SECP384R1(), 48),
    "ECC_NIST_P521": (ec.SECP521R1(), 66),
    "ECC_SECG_P256K1": (ec.SECP256K1(), 32),
}
SEED_BASED_SPECS = tuple(spec for spec in PRIVATE_KEY_SIZES_BY_SPEC if spec not in RSA_BITS)


class ScriptedRandomness:
    """Randomness that starts with given bytes."""

    def __init__(self, *parts: bytes) -> None:
        self.parts = list(parts)
        self.rest = SeededRandomness(0, "private keys")

    def fill(self, buffer: bytearray | memoryview) -> None:
        """Fill the buffer with the next bytes."""
        if self.parts:
            buffer[:] = self.parts.pop(0)
        else:
            self.rest.fill(buffer)


@pytest.mark.parametrize("spec", SEED_BASED_SPECS)
def test_material_is_determined_by_the_random_generator(spec: str) -> None:
    """The material also has the size that its spec requires."""
    with (
        private_keys.generate(spec, ScriptedRandomness()) as one,
        private_keys.generate(spec, ScriptedRandomness()) as other,
    ):
        assert len(one) in PRIVATE_KEY_SIZES_BY_SPEC[spec]
        assert one.equals(other)
        assert private_keys.derive_public_key(spec, one.view) == private_keys.derive_public_key(spec, other.view)


@pytest.mark.parametrize("spec", CURVES)
def test_invalid_scalars_are_drawn_again(spec: str) -> None:
    """A scalar is invalid if it is zero, or at least the order of the curve (FIPS 186-5, section A.2.2)."""
    curve, size = CURVES[spec]
    order = curve.group_order
    refused = (bytes(size), order.to_bytes(size, "big"), (order + 1).to_bytes(size, "big"))
    highest = (order - 1).to_bytes(size, "big")
    with private_keys.generate(spec, ScriptedRandomness(*refused, highest)) as scalar:
        assert bytes(scalar.view) == highest


@pytest.mark.parametrize("spec", CURVES)
@given(data=st.data())
@pytest.mark.slow
def test_the_library_reads_every_scalar(spec: str, data: st.DataObject) -> None:
    """The DER prefix names the right curve."""
    curve, size = CURVES[spec]
    number = data.draw(st.integers(1, curve.group_order - 1))
    written = private_keys.export_pkcs8(spec, number.to_bytes(size, "big"))
    key = load_der_private_key(written, None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    assert (key.private_numbers().private_value, key.curve.name) == (number, curve.name)


def test_an_rsa_key_is_stored_as_pkcs_8() -> None:
    """The key has a valid size and the usual public exponent."""
    material = private_keys.generate_rsa("RSA_2048")
    assert len(material) in PRIVATE_KEY_SIZES_BY_SPEC["RSA_2048"]
    assert private_keys.export_pkcs8("RSA_2048", material) == material
    ciphertext = public_keys.encrypt(
        private_keys.derive_public_key("RSA_2048", material), "RSAES_OAEP_SHA_1", bytearray(b"ab")
    )
    assert PrivateKey("RSA_2048", material).decrypt("RSAES_OAEP_SHA_1", ciphertext) == b"ab"
    with pytest.raises(SealError):
        public_keys.encrypt(private_keys.derive_public_key("RSA_2048", material), "RSAES_OAEP_SHA_1", bytes(215))


def test_library_errors_are_converted_to_our_own_errors() -> None:
    with private_keys.generate("ECC_NIST_P256", ScriptedRandomness()) as scalar:
        public = private_keys.derive_public_key("ECC_NIST_P256", scalar.view)
        with pytest.raises(SignatureError):
            public_keys.verify(public, "ECDSA_SHA_256", "RAW", b"", b"")
        with pytest.raises(FormatError):
            PrivateKey("ECC_NIST_P256", scalar.view).derive_shared_secret(b"no key")
    with private_keys.generate("ML_KEM_768", ScriptedRandomness()) as seed, pytest.raises(SealError):
        PrivateKey("ML_KEM_768", seed.view).decapsulate(b"short")


def test_encryption_does_not_change_the_plaintext() -> None:
    """Only the copy for the library is erased."""
    public = private_keys.derive_public_key("RSA_2048", private_keys.generate_rsa("RSA_2048"))
    for plaintext in (bytes(range(1, 9)), bytearray(range(1, 9))):
        public_keys.encrypt(public, "RSAES_OAEP_SHA_256", plaintext)
        assert bytes(plaintext) == bytes(range(1, 9))


def test_moving_a_result_to_a_buffer_erases_it() -> None:
    """Objects of less than two bytes are not erased, because the interpreter shares them."""
    result = bytes(bytearray(b"secret"))
    assert move_to_buffer(result) == b"secret"
    assert result == bytes(6)
    assert move_to_buffer(b"x") == b"x"
    with Secret.from_bytes_erasing_original(bytes(bytearray(b"another"))) as secret:
        assert bytes(secret.view) == b"another"


@pytest.mark.parametrize("spec", CURVES)
@given(data=st.data())
@pytest.mark.slow
def test_an_imported_curve_key_is_stored_as_its_scalar(spec: str, data: st.DataObject) -> None:
    """This includes a small scalar. The public key stays the same."""
    curve, size = CURVES[spec]
    number = data.draw(st.one_of(st.integers(1, 300), st.integers(1, curve.group_order - 1)))
    key = ec.derive_private_key(number, curve)
    material = private_keys.import_pkcs8(spec, encode_pkcs8(key))
    assert material == number.to_bytes(size, "big")
    public = key.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    assert private_keys.derive_public_key(spec, material) == public


def test_other_imported_keys_keep_their_form() -> None:
    """They are stored as a seed, or as the PKCS #8 encoding of an RSA key with two primes."""
    seed = bytes(range(32))
    key = ed25519.Ed25519PrivateKey.from_private_bytes(seed)
    assert private_keys.import_pkcs8("ECC_NIST_EDWARDS25519", encode_pkcs8(key)) == seed
    made = private_keys.generate_rsa("RSA_2048")
    assert private_keys.import_pkcs8("RSA_2048", made) == made


def _make_invalid_import_cases() -> dict[str, tuple[str, bytes]]:
    p256, p384 = ec.generate_private_key(ec.SECP256R1()), ec.generate_private_key(ec.SECP384R1())
    good, other = encode_pkcs8(p256), encode_pkcs8(ec.generate_private_key(ec.SECP256R1()))
    old = (Encoding.DER, PrivateFormat.TraditionalOpenSSL, NoEncryption())
    rsa_2048 = rsa.generate_private_key(65537, 2048)
    return {
        "nothing": ("ECC_NIST_P256", b""),
        "one byte": ("ECC_NIST_P256", b"\x30"),
        "a length that is none": ("ECC_NIST_P256", b"\x30\xff\x02\x01\x00\x30"),
        "another curve": ("ECC_NIST_P256", encode_pkcs8(p384)),
        "a curve of the same size": ("ECC_SECG_P256K1", good),
        "an RSA key for a curve": ("ECC_NIST_P256", encode_pkcs8(rsa_2048)),
        "a curve for RSA": ("RSA_2048", good),
        "a curve for Ed25519": ("ECC_NIST_EDWARDS25519", good),
        "X25519 for Ed25519": ("ECC_NIST_EDWARDS25519", encode_pkcs8(x25519.X25519PrivateKey.generate())),
        "another size of RSA": ("RSA_3072", encode_pkcs8(rsa_2048)),
        "another exponent": ("RSA_2048", encode_pkcs8(rsa.generate_private_key(3, 2048))),
        "the old form of a curve": ("ECC_NIST_P256", bytes(p256.private_bytes(*old))),
        "the old form of RSA": ("RSA_2048", bytes(rsa_2048.private_bytes(*old))),
        "cut by one byte": ("ECC_NIST_P256", good[:-1]),
        "a byte more": ("ECC_NIST_P256", good + b"\x00"),
        "the public key of another": ("ECC_NIST_P256", good[:-64] + other[-64:]),
        "a public key": (
            "ECC_NIST_P256",
            p256.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo),
        ),
        "encrypted": (
            "ECC_NIST_P256",
            p256.private_bytes(Encoding.DER, PrivateFormat.PKCS8, BestAvailableEncryption(b"password")),
        ),
        "text": ("ECC_NIST_P256", p256.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())),
        "a key that is not imported": ("ML_DSA_44", encode_pkcs8(mldsa.MLDSA44PrivateKey.generate())),
    }


INVALID_IMPORT_CASES = _make_invalid_import_cases()


@pytest.mark.parametrize(("spec", "encoded"), INVALID_IMPORT_CASES.values(), ids=INVALID_IMPORT_CASES)
def test_keys_of_another_spec_are_not_imported(spec: str, encoded: bytes) -> None:
    """The import raises one of our own errors."""
    with pytest.raises(FormatError):
        private_keys.import_pkcs8(spec, bytearray(encoded))


@given(st.binary(max_size=300))
def test_arbitrary_bytes_are_not_imported(encoded: bytes) -> None:
    """This includes bytes that begin like a valid key."""
    for spec in PRIVATE_KEY_SIZES_BY_SPEC:
        for beginning in (b"", b"\x30\x81\x87\x02\x01\x00\x30"):
            with pytest.raises(FormatError):
                private_keys.import_pkcs8(spec, beginning + encoded)


@pytest.mark.slow
@pytest.mark.parametrize("flipped", [5, 300, 700, 1000, 1200])
def test_an_inconsistent_rsa_key_is_not_imported(flipped: int) -> None:
    """Its numbers are checked at the import."""
    made = private_keys.generate_rsa("RSA_2048")
    made[flipped] ^= 1
    with pytest.raises(FormatError):
        private_keys.import_pkcs8("RSA_2048", made)


@pytest.mark.slow
def test_invalid_private_key_material_is_detected() -> None:
    """The checks cover the length, the range of a scalar, and the consistency of an RSA key's numbers."""
    for spec in PRIVATE_KEY_SIZES_BY_SPEC:
        rsa_key = spec in RSA_BITS
        made = (
            Secret.from_buffer(bytearray(load_fixed_private_key(spec=spec)))
            if rsa_key
            else private_keys.generate(spec, SeededRandomness(1, spec))
        )
        private_keys.validate_material(spec, made.view)
        with pytest.raises(FormatError):
            private_keys.validate_material(spec, made.view[:-1])
        if spec in CURVES:
            made.view[:] = b"\xff" * len(made)
        if rsa_key:
            made.view[700] ^= 1
        if rsa_key or spec in CURVES:
            with pytest.raises(FormatError):
                private_keys.validate_material(spec, made.view)


def _load_key_without_primality_test(
    encoded: bytes, password: None, *, unsafe_skip_rsa_key_validation: bool = False
) -> object:
    assert unsafe_skip_rsa_key_validation
    return load_der_private_key(encoded, password, unsafe_skip_rsa_key_validation=True)


@pytest.mark.slow
def test_rsa_keys_of_unsupported_sizes_are_refused_early(monkeypatch: pytest.MonkeyPatch) -> None:
    """Testing their primes could block a module for a minute."""
    made = private_keys.generate_rsa("RSA_2048")
    monkeypatch.setattr(private_keys, "load_der_private_key", _load_key_without_primality_test)
    with pytest.raises(FormatError, match="different key spec"):
        private_keys.import_pkcs8("RSA_3072", made)


@pytest.mark.parametrize(("p", "q"), [(1279, 769), (769, 1279)])
def test_rsa_primes_of_the_wrong_size_are_refused_early(p: int, q: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """They are refused even if the modulus has the right size."""
    first, second = 2**p - 1, 2**q - 1
    public = rsa.RSAPublicNumbers(private_keys.RSA_PUBLIC_EXPONENT, first * second)
    hostile = rsa.RSAPrivateNumbers(first, second, 3, 1, 1, 1, public).private_key(unsafe_skip_rsa_key_validation=True)
    written = hostile.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
    monkeypatch.setattr(private_keys, "load_der_private_key", _load_key_without_primality_test)
    with pytest.raises(FormatError, match="primes of the wrong size"):
        private_keys.import_pkcs8("RSA_2048", written)


@pytest.mark.parametrize("spec", ["RSA_2048", "ECC_NIST_P256", "ECC_NIST_EDWARDS25519"])
def test_keys_of_other_algorithms_are_not_parsed(spec: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The library takes seconds for a long DSA key."""
    monkeypatch.setattr(private_keys, "load_der_private_key", None)
    dsa = bytearray.fromhex("3082014c0201003082012c06072a8648ce380401").ljust(336, b"\x01")
    with pytest.raises(FormatError, match="expected key spec"):
        private_keys.import_pkcs8(spec, dsa)
