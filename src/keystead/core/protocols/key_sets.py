"""Messages between the authentication service and the fetcher, which downloads identity providers' public keys.

See ``spec/web-identity.md``, section 2.
"""

from typing import Annotated, Final

import msgspec

from keystead.core.encoding import StrictCodec


class JwksRequest(msgspec.Struct, frozen=True, array_like=True):
    """A request for an issuer's public keys. The response is a ``JwksResponse``."""

    issuer: Annotated[str, msgspec.Meta(max_length=255)]
    """The issuer's URL."""


class JwksResponse(msgspec.Struct, frozen=True, array_like=True):
    """The issuer's key set, not yet parsed, or the reason why it could not be fetched."""

    content: bytes
    problem: str = ""


JWKS_REQUEST_CODEC: Final = StrictCodec[JwksRequest](JwksRequest, "a request for keys")
JWKS_RESPONSE_CODEC: Final = StrictCodec[JwksResponse](JwksResponse, "a set of keys")
