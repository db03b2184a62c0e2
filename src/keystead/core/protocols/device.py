"""Messages between a security module and its device service, which operates a PKCS #11 device (``spec/device.md``).

Only one request is in flight at a time, since the module can do nothing without its keys. The socket's file mode is the
only access control.
"""

from typing import Annotated, Final, TypeAlias

import msgspec

from keystead.core.domain.state import DEVICE_KEY
from keystead.core.encoding import Bytes16, Bytes64, StrictCodec
from keystead.errors import REFUSALS, Refusal

Generation = Annotated[int, msgspec.Meta(ge=1, lt=2**53)]
Key = Annotated[int, msgspec.Meta(ge=0, lt=2**53)]
"""Identifies a key that was opened on this connection."""
Wrapped = Annotated[bytes, msgspec.Meta(min_length=DEVICE_KEY, max_length=DEVICE_KEY)]
"""A domain key or a customer's key, wrapped for the RSA key of a device (RSAES-OAEP)."""
Name = Annotated[str, msgspec.Meta(min_length=1, max_length=64)]
"""The label of a key in the device, which is the key's ID."""


class ListRootSecrets(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """List the existing generations of the module's root secret. The response is RootSecrets."""


class CreateRootSecret(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Create the root secret of a generation, replacing an unused one. The response is SuccessResponse."""

    generation: Generation


class DestroyRootSecret(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Destroy the root secret of a generation, if it exists. The response is SuccessResponse."""

    generation: Generation


class OpenRootSecret(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Open the root secret of a generation for use. The response is KeyHandleResponse."""

    generation: Generation


class Authenticate(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """Compute HMAC-SHA-512 with an open key. The response is MacResponse."""

    key: Key
    message: Annotated[bytes, msgspec.Meta(max_length=1024)]


class CloseKey(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """Release the handle of an open key. The response is SuccessResponse."""

    key: Key


class ReadPublicKey(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """Request the device's public key for wrapping keys. The response is PublicKey."""


class UnwrapKey(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """Unwrap and open a key that was wrapped for this device. The response is KeyHandleResponse."""

    wrapped: Wrapped
    name: Name


class GenerateKey(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """Generate a key in the device. The response is GenerateKeyResponse."""

    name: Name


class WrapKey(msgspec.Struct, frozen=True, array_like=True, tag=10):
    """Wrap an open key for the device of a domain member. The response is WrapKeyResponse."""

    key: Key
    member: Bytes16


class ShowDomain(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """Send the installed domain token and the promises that prove its installation. The response is SuccessResponse."""

    token: bytes
    promises: tuple[bytes, ...]


class Done(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Confirms that the request succeeded and that its effect is durable."""


class RootSecrets(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The generations of the module's root secret that exist."""

    generations: tuple[Generation, ...]


class Opened(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The handle of an open key, valid until the connection closes."""

    key: Key


class Code(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """The computed message authentication code."""

    code: Bytes64


class PublicKey(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """The modulus of an RSA key with the exponent 65,537; empty if the device has no domain keys."""

    modulus: Annotated[bytes, msgspec.Meta(max_length=DEVICE_KEY)]


class KeyGenerated(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """The handle of the new key, valid until the connection closes, and the wrapped key."""

    key: Key
    wrapped: Wrapped
    """The key, wrapped for this device."""


class KeyWrapped(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """The key, wrapped for the other device."""

    wrapped: Wrapped


class Refused(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """The request was rejected and changed nothing. ``number`` identifies the Refusal subclass."""

    number: int
    detail: str

    def error(self) -> Refusal:
        """Return the refusal as an exception."""
        return REFUSALS.get(self.number, Refusal)(self.detail)


Request: TypeAlias = (
    ListRootSecrets
    | CreateRootSecret
    | DestroyRootSecret
    | OpenRootSecret
    | Authenticate
    | CloseKey
    | ReadPublicKey
    | UnwrapKey
    | GenerateKey
    | WrapKey
    | ShowDomain
)
Answer: TypeAlias = Done | RootSecrets | Opened | Code | PublicKey | KeyGenerated | KeyWrapped | Refused

REQUESTS: Final[StrictCodec[Request]] = StrictCodec(Request, "a request to a device service")
ANSWERS: Final[StrictCodec[Answer]] = StrictCodec(Answer, "an answer of a device service")
