"""Messages by which a module stores its root secrets with other modules of the host (``spec/root-escrow.md``).

A root secret encrypts a module's private keys on disk. Other modules hold it in memory so that it is never written to
disk, and ``slot`` is the id under which they hold it.

The messages do not authenticate the sender: the kernel lets only the modules' own user connect. Secrets are encrypted
to single-use keys, so that buffers and recorded traffic cannot be decrypted later.
"""

from typing import Annotated, Final, TypeAlias

import msgspec

from keystead.core.encoding import Bytes16, StrictCodec
from keystead.core.tokens.envelope import join_length_prefixed
from keystead.primitives import hpke
from keystead.primitives.labels import DomainSeparationLabel

MAX_SEALED_SECRETS_BYTES: Final = 4096

PublicKey = Annotated[bytes, msgspec.Meta(min_length=hpke.PUBLIC_KEY_BYTES, max_length=hpke.PUBLIC_KEY_BYTES)]
SealedSecrets = Annotated[bytes, msgspec.Meta(max_length=MAX_SEALED_SECRETS_BYTES)]


class StoreSecretsRequest(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Replaces the root secrets held under the id ``slot``. The response is ReadyToStoreSecretsResponse."""

    slot: Bytes16
    sealed: SealedSecrets
    """Sealed to the key from the last ReadyToStoreSecretsResponse."""


class FetchSecretsRequest(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Requests the root secrets held under ``slot``, encrypted to ``key``. The response is FetchSecretsResponse."""

    slot: Bytes16
    key: PublicKey


class ReadyToStoreSecretsResponse(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Starts a connection and confirms StoreSecretsRequest. Carries the public key for the next StoreSecretsRequest."""

    key: PublicKey


class FetchSecretsResponse(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The requested root secrets."""

    sealed: SealedSecrets
    """Empty if there are none."""


Request: TypeAlias = StoreSecretsRequest | FetchSecretsRequest
Response: TypeAlias = ReadyToStoreSecretsResponse | FetchSecretsResponse

REQUEST_CODEC: Final[StrictCodec[Request]] = StrictCodec(Request, "a request to store or fetch root secrets")
RESPONSE_CODEC: Final[StrictCodec[Response]] = StrictCodec(Response, "a response from a module that holds root secrets")


def build_hpke_info_for_root_secrets(slot: bytes) -> bytes:
    """Return the HPKE ``info`` for sending root secrets to or from the module that holds a copy of them.

    It contains the id under which the copy is stored, so the ciphertext cannot be used under another id.
    """
    return DomainSeparationLabel.ROOT_KEEPING.value + b"\x00" + join_length_prefixed(slot)
