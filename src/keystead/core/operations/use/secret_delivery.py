"""Delivers the secret in a response: as plaintext to the caller, or encrypted to the attested recipient."""

import msgspec

from keystead.core.operations.context import OperationContext
from keystead.primitives.secret import wipe


class SecretResponseFields(msgspec.Struct, frozen=True, gc=False):
    """The two response members that can hold a secret. Exactly one is set."""

    plaintext: bytearray | None
    enveloped: bytes | None

    @property
    def secrets(self) -> tuple[bytearray, ...]:
        """The buffers to wipe after the response is encoded."""
        return () if self.plaintext is None else (self.plaintext,)

    def omit_field_if_sent_to_enclave(self, member: str | None) -> str | None:
        """Return the value for a response field that must be left out if the request has a Recipient.

        The result is None if the secret goes to an attested recipient, such as an enclave. Otherwise the argument is
        returned unchanged.
        """
        return None if self.plaintext is None else member


def deliver_secret(context: OperationContext, plaintext: bytearray) -> SecretResponseFields:
    """Return the response fields that carry a secret, normally as plaintext.

    If the request has an attested recipient, the secret is encrypted for that recipient instead, and ``plaintext`` is
    wiped.
    """
    if context.recipient is None:
        return SecretResponseFields(plaintext, None)
    try:
        return SecretResponseFields(None, context.recipient.envelop(plaintext))
    finally:
        wipe(plaintext)
