"""Verifies the attestation documents of recipients (``spec/attested-recipients.md``).

This is a separate file because it loads X.509 support, which a module needs only if it has roots of trust configured.
"""

from functools import partial

from keystead.core.operations.recipients import AttestedRecipient, get_measurement_conditions
from keystead.core.ports import Randomness
from keystead.core.protocols.attestation import MAX_CLOCK_SKEW_MS, parse_attestation_document
from keystead.errors import SignatureError
from keystead.primitives.certificates import TrustRoots, verify_signature_and_chain
from keystead.primitives.enveloped_data import encrypt_enveloped_data, load_recipient_key


class AttestationVerifier:
    """A ``RecipientVerifier`` that accepts a document only if its certificate chain ends at a configured root."""

    def __init__(self, roots: TrustRoots, randomness: Randomness) -> None:
        """Trust these root certificates."""
        self._roots = roots
        self._randomness = randomness

    def verify_document(self, document: bytes, now: int) -> AttestedRecipient:
        """Verify an attestation document, and return its recipient and measurements.

        Raises FormatError for a malformed document. Raises SignatureError if its timestamp is more than five minutes
        from ``now``, or if its signature or certificate chain does not verify.
        """
        parsed = parse_attestation_document(document)
        # Stops the replay of an old document, whose environment may no longer be in the attested state.
        if abs(now - parsed.timestamp) > MAX_CLOCK_SKEW_MS:
            raise SignatureError("the attestation document is more than five minutes old, or from the future")
        # Stops a secret from being encrypted to an RSA key that is too short.
        load_recipient_key(parsed.public_key)
        # Stops a caller from forging measurements to satisfy a key policy, or from naming a public key of its own
        # (M20).
        verify_signature_and_chain(
            parsed.signed,
            parsed.signature,
            parsed.certificate,
            parsed.bundle,
            self._roots,
            now,
        )
        return AttestedRecipient(
            partial(encrypt_enveloped_data, parsed.public_key, source=self._randomness),
            get_measurement_conditions(parsed),
        )
