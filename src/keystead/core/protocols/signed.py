"""Short-lived messages with an Ed25519 signature.

message = version (1 byte, 1) || MessagePack array || signature
"""

from collections.abc import Callable, Mapping
from typing import Final, Protocol, TypeAlias

from keystead.core.domain.state import DomainState
from keystead.core.encoding import StrictCodec
from keystead.errors import FormatError, NotAMember, ProofExpired
from keystead.identifiers import ModuleId
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.signatures import ED25519_SIGNATURE_BYTES, verify_ed25519


class MessageSignedByModule(Protocol):
    """A module's message about a customer's request."""

    @property
    def module(self) -> ModuleId:
        """The module that signed the message."""

    @property
    def expires(self) -> int:
        """When the customer's request, and with it this message, expires, in milliseconds since the Unix epoch."""


SignFunction: TypeAlias = Callable[[DomainSeparationLabel, bytes], bytes]
"""Signs a message under a label with Ed25519."""
_FORMAT_VERSION_BYTE: Final = b"\x01"


class SignedMessageCodec[T]:
    """Codec for signed messages of one type."""

    def __init__(self, kind: type[T], label: DomainSeparationLabel, name: str) -> None:
        """``name`` appears in errors, such as "a key-store request"."""
        self._codec = StrictCodec[T](kind, name)
        self._label = label
        self.name = name

    def encode(self, value: T, sign: SignFunction) -> bytes:
        """Encode and sign the value."""
        content = _FORMAT_VERSION_BYTE + self._codec.encode(value)
        # The label separates message types, so a signature for one type cannot be replayed as another.
        return content + sign(self._label, content)

    def decode(self, encoded: bytes) -> T:
        """Decode without verifying the signature; raises FormatError."""
        if encoded[:1] != _FORMAT_VERSION_BYTE:
            raise FormatError(f"the data is not {self.name}, or has an unsupported format version")
        return self._codec.decode(encoded[1:-ED25519_SIGNATURE_BYTES])

    def verify(self, ed25519: bytes, encoded: bytes) -> None:
        """Verify the signature; raises SignatureError."""
        verify_ed25519(ed25519, self._label, encoded[:-ED25519_SIGNATURE_BYTES], encoded[-ED25519_SIGNATURE_BYTES:])


def get_active_member_keys(state: DomainState) -> dict[ModuleId, bytes]:
    """Return the Ed25519 public keys of the domain's active modules, which may sign module messages."""
    return {member.id: member.ed25519 for member in state.members if member.id in state.active_member_ids}


def verify_module_message[M: MessageSignedByModule](
    codec: SignedMessageCodec[M], encoded: bytes, members: Mapping[ModuleId, bytes], now: int
) -> M:
    """Verify and decode a module's message; ``members`` is the result of ``get_active_member_keys``.

    Raises FormatError, NotAMember, SignatureError, ProofExpired.
    """
    message = codec.decode(encoded)
    ed25519 = members.get(message.module)
    # A removed module, or a stolen recovery member, must not be able to sign.
    if ed25519 is None:
        raise NotAMember(f"received {codec.name} from a sender that is not an active security module")
    # The front end relays the message, and could otherwise forge or alter it.
    codec.verify(ed25519, encoded)
    # Limits the replay of a captured message to the time for which the customer's request is valid.
    if message.expires <= now:
        raise ProofExpired(f"{codec.name} has expired")
    return message
