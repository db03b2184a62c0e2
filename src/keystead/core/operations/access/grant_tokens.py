"""Grant tokens, which identify a grant (``spec/policy.md``, Grants). They are not secret and give no permission.

A request with a grant token is evaluated against the stored record instead of a cached one, so that a new grant takes
effect immediately.
"""

from base64 import b64decode, b64encode
from typing import Final

import msgspec

from keystead.core.protocols.aws_json.model import Shape
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, KeyId, Region, is_account_id, is_key_id
from keystead.primitives.digest import hash_with_label
from keystead.primitives.labels import DomainSeparationLabel

GRANT_TOKEN_VERSION: Final = "1"  # noqa: S105 - not a secret
GRANT_ID_HEX_DIGITS: Final = 64
_TOKEN_PART_COUNT: Final = 6
_HEX_DIGITS: Final = frozenset("0123456789abcdef")


class GrantToken(msgspec.Struct, frozen=True, gc=False):
    """The contents of a grant token."""

    account: AccountId
    """The account of the key."""
    region: Region
    key_id: KeyId
    grant_id: str
    call: str
    """Distinguishes the tokens of repeated CreateGrant requests for one grant."""

    def encode(self) -> str:
        """Return the encoded token."""
        parts = (GRANT_TOKEN_VERSION, self.account, self.region, self.key_id, self.grant_id, self.call)
        return b64encode("/".join(parts).encode()).decode()


def decode_grant_token(text: str) -> GrantToken:
    """Decode a grant token; raises InvalidGrantTokenException if it is malformed."""
    try:
        parts = b64decode(text, validate=True).decode("ascii").split("/")
    except ValueError as error:
        raise _build_invalid_token_error() from error
    if len(parts) != _TOKEN_PART_COUNT:
        raise _build_invalid_token_error()
    _, account, region, key_id, grant_id, call = parts
    token = GrantToken(AccountId(account), Region(region), KeyId(key_id), grant_id, call)
    is_valid = is_account_id(account) and is_key_id(key_id) and is_grant_id(grant_id) and is_grant_id(call)
    if not is_valid or token.encode() != text:
        raise _build_invalid_token_error()
    return token


def is_grant_id(text: str) -> bool:
    """Whether the string has the format of a grant id."""
    return len(text) == GRANT_ID_HEX_DIGITS and _HEX_DIGITS.issuperset(text)


def derive_grant_id(account: AccountId, key_id: KeyId, request_id: bytes) -> str:
    """Derive the ID of a new grant from the account, the key ID and the unique ID of the CreateGrant request."""
    return hash_with_label(DomainSeparationLabel.GRANT_ID, account.encode(), key_id.encode(), request_id).hex()


def derive_grant_token_id(request_id: bytes) -> str:
    """Derive a grant token's ID from the unique ID of the authenticated CreateGrant request.

    A repeated request for the same grant therefore gets a different grant token.
    """
    return hash_with_label(DomainSeparationLabel.GRANT_TOKEN, request_id).hex()


def validate_grant_tokens(request: Shape) -> None:
    """Raise an error if a grant token is malformed. Tokens for other keys and for retired grants are ignored."""
    for text in getattr(request, "grant_tokens", None) or ():
        decode_grant_token(text)


def _build_invalid_token_error() -> ServiceError:
    return ServiceError("InvalidGrantTokenException", "The grant token is not valid.")
