"""Signatures that cost little are refused wherever real ones are."""

import pytest

from keystead.errors import SignatureError
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.signatures import ED25519_SIGNATURE_BYTES, IdentityKey, verify
from tests.simulators.quick_signatures import MLDSA65_SIGNATURE_BYTES, use_quick_signatures


def test_each_half_of_a_quick_signature_binds_signer_and_message() -> None:
    """Another message, another key, or half of another's signature: refused, however often it is tried."""
    with use_quick_signatures():
        key, other = (IdentityKey.generate(SystemRandomness()) for _ in range(2))
        mine, others = (one.sign(DomainSeparationLabel.PROMISE, b"message") for one in (key, other))
        assert len(mine) == ED25519_SIGNATURE_BYTES + MLDSA65_SIGNATURE_BYTES
        verify(key.public_key, DomainSeparationLabel.PROMISE, b"message", mine)
        halves = (
            mine[:ED25519_SIGNATURE_BYTES] + others[ED25519_SIGNATURE_BYTES:],
            others[:ED25519_SIGNATURE_BYTES] + mine[ED25519_SIGNATURE_BYTES:],
        )
        for message, signature in [(b"massage", mine), *((b"message", one) for one in (others, *halves))] * 2:
            with pytest.raises(SignatureError):
                verify(key.public_key, DomainSeparationLabel.PROMISE, message, signature)


def test_real_signatures_are_restored_afterwards() -> None:
    """What was signed so does not verify outside."""
    with use_quick_signatures():
        key = IdentityKey.generate(SystemRandomness())
        signed = key.sign(DomainSeparationLabel.PROMISE, b"message")
    with pytest.raises(SignatureError):
        verify(key.public_key, DomainSeparationLabel.PROMISE, b"message", signed)
