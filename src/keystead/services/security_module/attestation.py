"""Verifies the attestation documents of recipients (``spec/attested-recipients.md``).

This is a separate file because it loads X.509 support, which a module needs only if it has roots of trust configured.
"""

from functools import partial

from keystead.core.operations.recipients import AttestedRecipient, measurements
from keystead.core.ports import Randomness
from keystead.core.protocols.attestation import FRESH_MS, decode
from keystead.errors import SignatureError
from keystead.primitives.certificates import Roots, verify
from keystead.primitives.enveloped_data import envelop, recipient_key


class AttestationVerifier:
    """Accepts a document only if its certificate chain ends at a configured root. Implements ``Attestation``."""

    def __init__(self, roots: Roots, randomness: Randomness) -> None:
        """Trust these root certificates."""
        self._roots = roots
        self._randomness = randomness

    def attested(self, document: bytes, now: int) -> AttestedRecipient:
        """Verify an attestation document, and return its recipient and measurements.

        Raises FormatError for a malformed document. Raises SignatureError if its timestamp is more than five minutes
        from ``now``, or if its signature or certificate chain does not verify.
        """
        parsed = decode(document)
        # Stops the replay of an old document, whose environment may no longer be in the attested state.
        if abs(now - parsed.timestamp) > FRESH_MS:
            raise SignatureError("the attestation document is more than five minutes old, or from the future")
        # Stops a secret from being encrypted to an RSA key that is too short.
        recipient_key(parsed.public_key)
        # Stops a caller from forging measurements to satisfy a key policy, or from naming a public key of its own
        # (M20).
        verify(
            parsed.signed,
            parsed.signature,
            parsed.certificate,
            parsed.bundle,
            self._roots,
            now,
        )
        return AttestedRecipient(partial(envelop, parsed.public_key, source=self._randomness), measurements(parsed))
