"""Which attestation documents a module accepts."""

from collections.abc import Callable
from typing import Any

import cbor2
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, rsa, x25519
from cryptography.hazmat.primitives.hashes import SHA256
from hypothesis import given
from hypothesis import strategies as st

from keystead.core.protocols.attestation import parse_attestation_document
from keystead.errors import FormatError, Refusal, SignatureError
from keystead.primitives.certificates import load_root_certificates
from keystead.primitives.randomness import SystemRandomness
from keystead.services.security_module.attestation import AttestationVerifier
from tests.simulators.attestation import (
    IMAGE_DIGEST,
    NOT_BEFORE,
    VALIDITY_PERIOD,
    CertifiedKey,
    Platform,
    encode_public_key,
    issue_certificate,
)

NOW = 1_790_000_000_000
FIVE_MINUTES = 300_000
PLATFORM = Platform()
SHORT = encode_public_key(rsa.generate_private_key(65537, 1024).public_key())  # noqa: S505 - what is refused
ATTESTATION = AttestationVerifier(load_root_certificates(PLATFORM.root.pem), SystemRandomness())


def test_a_document_with_a_valid_chain_is_accepted() -> None:
    """Policies see its measurements, and answers are encrypted to its key."""
    attested = ATTESTATION.verify_document(PLATFORM.document(NOW), NOW)
    assert attested.conditions == {
        "kms:recipientattestation:imagesha384": IMAGE_DIGEST.hex(),
        "kms:recipientattestation:pcr0": IMAGE_DIGEST.hex(),
        "kms:recipientattestation:pcr1": "00" * 48,
        "kms:recipientattestation:pcr4": "04" * 48,
    }
    assert PLATFORM.decrypted(attested.envelop(b"a secret")) == b"a secret"


def test_a_tpm_has_its_own_condition_keys() -> None:
    """It has no image digest."""
    document = PLATFORM.document(NOW, pcrs=None, nitrotpm_pcrs={0: IMAGE_DIGEST, 7: bytes(48)})
    assert ATTESTATION.verify_document(document, NOW).conditions == {
        "kms:recipientattestation:nitrotpmpcr0": IMAGE_DIGEST.hex(),
        "kms:recipientattestation:nitrotpmpcr7": "00" * 48,
    }


@pytest.mark.parametrize("off", [-FIVE_MINUTES, FIVE_MINUTES])
def test_a_document_is_valid_for_five_minutes(off: int) -> None:
    """In both directions, because clocks differ."""
    document = PLATFORM.document(NOW + off)
    assert ATTESTATION.verify_document(document, NOW).conditions
    with pytest.raises(SignatureError, match="five minutes"):
        ATTESTATION.verify_document(document, NOW - (1 if off > 0 else -1))


def test_several_roots_are_accepted() -> None:
    """One file can contain them all."""
    other = Platform()
    both = AttestationVerifier(load_root_certificates(other.root.pem + PLATFORM.root.pem), SystemRandomness())
    assert both.verify_document(PLATFORM.document(NOW), NOW).conditions
    assert both.verify_document(other.document(NOW), NOW).conditions


def test_a_signer_s_certificate_needs_no_key_usage() -> None:
    """Without one, its key may sign (RFC 5280, section 4.2.1.3)."""
    signer = issue_certificate("signer", PLATFORM.region, ca=False, limited=False)
    assert ATTESTATION.verify_document(chained(PLATFORM.region, signer)(), NOW).conditions


def changed(**members: Any) -> Callable[[], bytes]:
    """Return a function that makes a signed document with other values."""
    return lambda: PLATFORM.document(NOW, **members)


def chained(region: CertifiedKey, firmware: CertifiedKey) -> Callable[[], bytes]:
    """Return a function that makes a document signed with another chain."""

    def make() -> bytes:
        platform = Platform(PLATFORM.root, PLATFORM.environment)
        platform.region, platform.firmware = region, firmware
        return platform.document(NOW)

    return make


def part(place: int, value: object) -> Callable[[], bytes]:
    """Return a function that makes a document with another COSE_Sign1 element."""

    def make() -> bytes:
        parts = cbor2.loads(PLATFORM.document(NOW))
        parts[place] = value
        return cbor2.dumps(parts)

    return make


ENDED = issue_certificate("ended", PLATFORM.root, end=NOT_BEFORE + VALIDITY_PERIOD / 1000)
NO_AUTHORITY = issue_certificate("no authority", PLATFORM.root, ca=False, certifies=True)
MUTE = issue_certificate("mute", PLATFORM.root, certifies=False)
ISSUER = issue_certificate("issuer", PLATFORM.region)
STRANGER = issue_certificate("stranger")
OTHER_CURVE = issue_certificate("other curve", PLATFORM.region, ca=False, curve=ec.SECP256R1())
OTHER_AUTHORITY = issue_certificate("other authority", PLATFORM.root, curve=ec.SECP256R1())
OTHER_DIGEST = issue_certificate("other digest", PLATFORM.root, digest=SHA256())
OTHER_KIND = x25519.X25519PrivateKey.generate().public_key()
WRONG: dict[str, tuple[Callable[[], bytes], type[Refusal]]] = {
    "nothing": (lambda: b"", FormatError),
    "no CBOR": (lambda: b"\xff", FormatError),
    "a number": (lambda: cbor2.dumps(4), FormatError),
    "three parts": (lambda: cbor2.dumps(cbor2.loads(PLATFORM.document(NOW))[:3]), FormatError),
    "a tag": (lambda: b"\xd2" + PLATFORM.document(NOW), FormatError),
    "a trailing byte": (lambda: PLATFORM.document(NOW) + b"\x00", FormatError),
    "another algorithm": (
        lambda: PLATFORM.signed(cbor2.dumps(PLATFORM.payload(NOW)), bytes.fromhex("a10126")),
        FormatError,
    ),
    "an unprotected header": (part(1, {"alg": -35}), FormatError),
    "a payload that is no bytes": (part(2, "payload"), FormatError),
    "a payload that is no map": (lambda: PLATFORM.signed(cbor2.dumps([1])), FormatError),
    "a signature that is no bytes": (part(3, None), FormatError),
    "a short signature": (part(3, bytes(95)), FormatError),
    "a signature of nothing": (part(3, bytes(96)), SignatureError),
    "another payload under the signature": (part(2, cbor2.dumps(PLATFORM.payload(NOW + 1))), SignatureError),
    "no module": (changed(module_id=""), FormatError),
    "another digest": (changed(digest="SHA256"), FormatError),
    "no time": (changed(timestamp=0), FormatError),
    "a member that nobody knows": (changed(more=1), FormatError),
    "no public key": (changed(public_key=None), FormatError),
    "a public key that is none": (changed(public_key=b"key"), FormatError),
    "a public key of another algorithm": (
        changed(public_key=encode_public_key(ec.generate_private_key(ec.SECP384R1()).public_key())),
        FormatError,
    ),
    "a short RSA key": (changed(public_key=SHORT), FormatError),
    "no registers": (changed(pcrs=None), FormatError),
    "empty registers": (changed(pcrs={}), FormatError),
    "a register that is none": (changed(pcrs={32: IMAGE_DIGEST}), FormatError),
    "a register of another size": (changed(pcrs={0: IMAGE_DIGEST[:47]}), FormatError),
    "registers by name": (changed(pcrs={"0": IMAGE_DIGEST}), FormatError),
    "no bundle": (changed(cabundle=[]), FormatError),
    "a certificate that is none": (changed(certificate=b"certificate"), FormatError),
    "a bundle of something else": (changed(cabundle=[b"certificate"]), FormatError),
    "another kind of key in the bundle": (
        changed(
            cabundle=[
                PLATFORM.root.der,
                PLATFORM.region.der,
                issue_certificate("kind", PLATFORM.root, of=OTHER_KIND).der,
            ]
        ),
        FormatError,
    ),
    "two certificates with the same subject name in the bundle": (
        changed(cabundle=[PLATFORM.root.der, PLATFORM.region.der, issue_certificate("region", PLATFORM.root).der]),
        FormatError,
    ),
    "a certificate of a name that is no text": (
        lambda: PLATFORM.document(
            NOW, cabundle=[PLATFORM.root.der, PLATFORM.region.der.replace(b"region", b"\xff" * 6)]
        ),
        FormatError,
    ),
    "a certificate of another curve": (chained(PLATFORM.region, OTHER_CURVE), FormatError),
    "an authority of another curve": (
        chained(OTHER_AUTHORITY, issue_certificate("firmware", OTHER_AUTHORITY, ca=False)),
        FormatError,
    ),
    "a certificate that is signed over SHA-256": (
        chained(PLATFORM.region, issue_certificate("firmware", PLATFORM.region, ca=False, digest=SHA256())),
        FormatError,
    ),
    "an authority's that is": (
        chained(OTHER_DIGEST, issue_certificate("firmware", OTHER_DIGEST, ca=False)),
        FormatError,
    ),
    "a bundle without what is between": (changed(cabundle=[PLATFORM.root.der]), SignatureError),
    "another root": (chained(STRANGER, issue_certificate("firmware", STRANGER, ca=False)), SignatureError),
    "an authority that has ended": (chained(ENDED, issue_certificate("firmware", ENDED, ca=False)), SignatureError),
    "an authority that is none": (
        chained(NO_AUTHORITY, issue_certificate("firmware", NO_AUTHORITY, ca=False)),
        SignatureError,
    ),
    "an authority that may not certify": (chained(MUTE, issue_certificate("firmware", MUTE, ca=False)), SignatureError),
    "a signer that may only certify": (chained(PLATFORM.region, ISSUER), SignatureError),
    "a signer that has ended": (
        chained(
            PLATFORM.region,
            issue_certificate("ended", PLATFORM.region, ca=False, end=NOT_BEFORE + VALIDITY_PERIOD / 1000),
        ),
        SignatureError,
    ),
}


@pytest.mark.parametrize(("make", "refusal"), WRONG.values(), ids=WRONG.keys())
def test_invalid_documents_are_refused(make: Callable[[], bytes], refusal: type[Refusal]) -> None:
    """With a typed error for each reason."""
    with pytest.raises(refusal):
        ATTESTATION.verify_document(make(), NOW)


def test_a_document_has_a_maximum_size() -> None:
    """That of a document whose members all have their maximum size."""
    registers = {number: bytes(64) for number in range(32)}
    members = {"pcrs": registers, "nitrotpm_pcrs": registers, "certificate": bytes(1024), "cabundle": [bytes(1024)] * 8}
    longest = PLATFORM.document(
        NOW, module_id="\U0001f511" * 256, public_key=bytes(1024), user_data=bytes(1024), nonce=bytes(1024), **members
    )
    assert parse_attestation_document(longest).bundle == (bytes(1024),) * 8
    with pytest.raises(FormatError, match="longer than"):
        parse_attestation_document(longest + bytes(1024))


@given(st.binary(max_size=300))
def test_arbitrary_bytes_are_refused(document: bytes) -> None:
    """With typed errors only."""
    with pytest.raises((FormatError, SignatureError)):
        ATTESTATION.verify_document(document, NOW)


@given(st.data())
def test_a_changed_document_is_refused(data: st.DataObject) -> None:
    """Whichever byte changed."""
    document = bytearray(PLATFORM.document(NOW))
    place = data.draw(st.integers(0, len(document) - 1))
    document[place] ^= data.draw(st.integers(1, 255))
    with pytest.raises((FormatError, SignatureError)):
        ATTESTATION.verify_document(bytes(document), NOW)


@pytest.mark.parametrize(
    "pem",
    [b"", b"-----BEGIN CERTIFICATE-----", OTHER_CURVE.pem, issue_certificate("kind", PLATFORM.root, of=OTHER_KIND).pem],
    ids=["none", "half", "P-256", "X25519"],
)
def test_roots_must_have_p384_keys(pem: bytes) -> None:
    """Others are refused when the module starts."""
    with pytest.raises(FormatError):
        load_root_certificates(pem)
