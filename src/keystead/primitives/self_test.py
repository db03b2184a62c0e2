"""Known-answer tests that run when a security module starts. A failure stops the module.

The expected values for SHA-256 and HMAC are from FIPS 180-2 (appendix B.1) and RFC 4231 (section 4.3). The others are
derived from the seeds in this file, and unit tests confirm them with independent implementations.
"""

import hmac
from collections.abc import Callable
from typing import Final

from keystead.errors import OperatorError, Refusal
from keystead.primitives.digest import Mac, sha256
from keystead.primitives.frame_cipher import FrameCipher
from keystead.primitives.hpke import PRIVATE_KEY_BYTES as RECIPIENT_SECRET_SIZE
from keystead.primitives.hpke import RecipientKey, encrypt_to_public_key
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import NONCE_BYTES, derive_key_material, seal, unseal
from keystead.primitives.secret import Secret
from keystead.primitives.signatures import PRIVATE_KEY_BYTES as IDENTITY_SECRET_SIZE
from keystead.primitives.signatures import IdentityKey, verify, verify_ed25519

_TEST_KEY: Final = bytes(range(32))
_TEST_NONCE: Final = bytes(NONCE_BYTES)
_TEST_MESSAGE: Final = b"abc"
_TEST_AAD: Final = b"aad"
_EXPECTED_KDF_OUTPUT_HEX: Final = (
    "e43a3fc20fba11d09c7b0c7da68781d3807a047bf214dfb63c9aa3d309bef55a"
    "058d8861906ca6f19df31c6014977f51440bfaa6652357ef114bb52c8a3b4038"
)
_EXPECTED_SEALED_HEX: Final = "eb2b421420053fddde504adf53f6f11ae9e20d" + _EXPECTED_KDF_OUTPUT_HEX[64:]
_EXPECTED_SESSION_CIPHERTEXT_HEX: Final = "74b4dc4f8ad16a8801e3f82b1495454283cd38"
_EXPECTED_ED25519_SIGNATURE_HEX: Final = (
    "60df09f445cb4d15a3b6bf7ae46a1a2cbefd0bd82c4071291789877782f02494"
    "241209dbe0b0900dc489e936cab919b41537ebd93f3b9c665e51e45ce38ea80b"
)
_EXPECTED_MLDSA65_PUBLIC_DIGEST: Final = "408071bcaf4fe051b0b68f8e5b2a9dbbc15dabd9440757bf197a677bbca50b9b"
_EXPECTED_HPKE_PUBLIC_DIGEST: Final = "d99e4496af749b54ee4a2d270c8057450624ecc5dc0866295ffc504a26134ad4"


def run_self_tests() -> None:
    """Test every primitive; raises OperatorError with the name of the first that fails."""
    for name, gives_known_answer in _SELF_TESTS_BY_NAME.items():
        try:
            if gives_known_answer():
                continue
        except Refusal:
            pass
        raise OperatorError(
            f"the self test of {name} failed",
            "do not use this host: check the installed libraries against requirements/run.lock, then the hardware",
        )


def _check_sha256() -> bool:
    return sha256(b"a", b"bc").hex() == "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"


def _check_hmac() -> bool:
    mac = Mac(b"Jefe")
    known = bytes.fromhex("5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843")
    mac.verify(known, b"what do ya want ", b"for nothing?")
    return mac.compute_tag(b"what do ya want for nothing?") == known


def _check_derivation() -> bool:
    out = bytearray(64)
    derive_key_material(_TEST_KEY, DomainSeparationLabel.SELF_TEST, _TEST_NONCE, out)
    return out.hex() == _EXPECTED_KDF_OUTPUT_HEX


def _check_sealing() -> bool:
    sealed = bytes.fromhex(_EXPECTED_SEALED_HEX)
    return (
        seal(_TEST_KEY, DomainSeparationLabel.SELF_TEST, _TEST_NONCE, _TEST_MESSAGE, _TEST_AAD) == sealed
        and unseal(_TEST_KEY, DomainSeparationLabel.SELF_TEST, _TEST_NONCE, sealed, _TEST_AAD) == _TEST_MESSAGE
    )


def _check_frame_cipher() -> bool:
    cipher = FrameCipher(_TEST_KEY)
    frame = bytes.fromhex(_EXPECTED_SESSION_CIPHERTEXT_HEX)
    return cipher.seal(1, b"h", _TEST_MESSAGE) == frame and cipher.open(1, b"h", frame) == _TEST_MESSAGE


def _check_signatures() -> bool:
    key = IdentityKey.from_secret(_make_test_secret(IDENTITY_SECRET_SIZE))
    verify(
        key.public_key,
        DomainSeparationLabel.SELF_TEST,
        _TEST_MESSAGE,
        key.sign(DomainSeparationLabel.SELF_TEST, _TEST_MESSAGE),
    )
    verify_ed25519(
        key.public_key.ed25519,
        DomainSeparationLabel.SELF_TEST,
        _TEST_MESSAGE,
        bytes.fromhex(_EXPECTED_ED25519_SIGNATURE_HEX),
    )
    return (
        key.sign_ed25519(DomainSeparationLabel.SELF_TEST, _TEST_MESSAGE).hex() == _EXPECTED_ED25519_SIGNATURE_HEX
        and sha256(key.public_key.mldsa65).hex() == _EXPECTED_MLDSA65_PUBLIC_DIGEST
    )


def _check_hpke() -> bool:
    key = RecipientKey.from_secret(_make_test_secret(RECIPIENT_SECRET_SIZE))
    with key.open(_TEST_AAD, encrypt_to_public_key(key.public_key, _TEST_AAD, _TEST_MESSAGE)) as opened:
        return sha256(key.public_key).hex() == _EXPECTED_HPKE_PUBLIC_DIGEST and hmac.compare_digest(
            opened.view, _TEST_MESSAGE
        )


def _make_test_secret(size: int) -> Secret:
    return Secret.from_buffer(bytearray(range(size)))


_SELF_TESTS_BY_NAME: Final[dict[str, Callable[[], bool]]] = {
    "SHA-256": _check_sha256,
    "HMAC-SHA-256": _check_hmac,
    "key derivation": _check_derivation,
    "sealing": _check_sealing,
    "frames": _check_frame_cipher,
    "signatures": _check_signatures,
    "HPKE": _check_hpke,
}
