"""References to keys and aliases in requests, and whether a record matches one.

There are four forms: key id, key ARN, alias name and alias ARN. Without an ARN, account and region are the caller's. An
id inside a ciphertext may refer to a key of any account.
"""

from sys import getsizeof
from typing import Final, TypeAlias

import msgspec

from keystead.core.keys.attachments import KeyAlias, decode_aliases
from keystead.core.keys.kmip import list_name_and_owner_index_entries
from keystead.core.keys.record import ALIASES_ATTACHMENT, VerifiedKeyRecord
from keystead.core.policy.decision import ERROR_TEXT_ON_CIPHERTEXT_RESOURCE, build_unknown_resource_error
from keystead.core.protocols.proof import CallerClaims
from keystead.errors import AliasMoved, RecordError, ServiceError
from keystead.identifiers import AccountId, AliasName, KeyId, Region, alias_arn, is_key_id, key_arn, parse_arn
from keystead.primitives.cache import cache_results

ALIAS_PREFIX: Final = "alias/"
KEY_RESOURCE_PREFIX: Final = "key/"
MAX_ALIAS_LENGTH: Final = 256
"""In characters, including the prefix."""


class KeyIdReference(msgspec.Struct, frozen=True, gc=False):
    """A reference to a key by id or ARN."""

    account: AccountId
    region: Region
    key_id: KeyId

    def build_not_found_error(self) -> ServiceError:
        """Return NotFoundException for this key."""
        return ServiceError(
            "NotFoundException", f"Key '{key_arn(self.region, self.account, self.key_id)}' does not exist"
        )

    def build_missing_key_error(self, caller: CallerClaims, action: str) -> ServiceError:
        """Return the error for a missing key. For another account's key it looks like a denial, to prevent probing."""
        return (
            self.build_not_found_error()
            if self.account == caller.account
            else build_unknown_resource_error(caller.principal, action)
        )

    def refers_to(self, key: VerifiedKeyRecord) -> bool:
        """Whether this key ID or ARN identifies the given key."""
        metadata = key.metadata
        return metadata.key_id == self.key_id and metadata.account == self.account and metadata.region == self.region


class AliasReference(msgspec.Struct, frozen=True, gc=False):
    """A reference to a key by alias, or by the index entry of a KMIP object's name."""

    account: AccountId
    region: Region
    alias: AliasName

    @property
    def arn(self) -> str:
        """The ARN of the alias."""
        return alias_arn(self.region, self.account, self.alias)

    def build_not_found_error(self) -> ServiceError:
        """Return NotFoundException for this alias."""
        return ServiceError("NotFoundException", f"Alias {self.arn} is not found.")

    def build_missing_key_error(self, caller: CallerClaims, action: str) -> ServiceError:
        """Return the error for a missing alias. For another account's alias this is a denial, to prevent probing."""
        return (
            self.build_not_found_error()
            if self.account == caller.account
            else build_unknown_resource_error(caller.principal, action)
        )

    def refers_to(self, key: VerifiedKeyRecord) -> bool:
        """Whether this alias points to the key.

        The answer comes from the key's authenticated record, because the database's alias index is not trusted.
        """
        metadata = key.metadata
        return (
            metadata.account == self.account
            and metadata.region == self.region
            and (find_alias(key, self.alias) is not None or self.alias in list_name_and_owner_index_entries(metadata))
        )


class KeyIdFromCiphertext(msgspec.Struct, frozen=True, gc=False):
    """A reference to a key by the id inside a ciphertext, which does not identify the account."""

    region: Region
    key_id: KeyId
    given: KeyIdReference | AliasReference | None = None
    """The reference in the request's key id, if it has one too."""

    def build_missing_key_error(self, caller: CallerClaims, action: str) -> ServiceError:
        """Return an access denied error for a missing key, so that callers cannot probe which keys exist."""
        return build_unknown_resource_error(caller.principal, action, ERROR_TEXT_ON_CIPHERTEXT_RESOURCE)

    def refers_to(self, key: VerifiedKeyRecord) -> bool:
        """Whether the key ID in the ciphertext identifies the given key."""
        return key.metadata.key_id == self.key_id and key.metadata.region == self.region


KeyReference: TypeAlias = KeyIdReference | AliasReference | KeyIdFromCiphertext


def is_in_account(reference: KeyReference, account: str) -> bool:
    """Whether a key ID, ARN or alias can refer only to a key of this account.

    This is never true for a key ID that was read from a ciphertext, because such a key may belong to any account.
    """
    return not isinstance(reference, KeyIdFromCiphertext) and reference.account == account


def choose_key_id_for_error_message(reference: KeyReference, key: VerifiedKeyRecord) -> KeyReference:
    """Return the key identifier to show in an error message, which is normally ``reference`` itself.

    If the key was identified from a ciphertext, and the request also has a KeyId for the same key, that KeyId is
    returned instead.
    """
    alias_or_id = reference.given if isinstance(reference, KeyIdFromCiphertext) else None
    return alias_or_id if alias_or_id is not None and alias_or_id.refers_to(key) else reference


def find_alias(key: VerifiedKeyRecord, name: str) -> KeyAlias | None:
    """Return the key's alias of that name, or None."""
    return next((alias for alias in decode_aliases(key.get_attachment(ALIASES_ATTACHMENT)) if alias.name == name), None)


def require_alias(key: VerifiedKeyRecord, name: AliasName) -> KeyAlias:
    """Return the key's alias with this name; raises AliasMoved if it has none."""
    alias = find_alias(key, name)
    if alias is None:
        raise AliasMoved("the requested alias does not point to the key that was loaded for it")
    return alias


def parse_key_id_reference(text: str, account: AccountId, region: Region) -> KeyIdReference:
    """Parse a key id or key ARN.

    Raises:
        ServiceError: InvalidArnException for an alias, NotFoundException if it names no key of this region.
    """
    reference = parse_key_reference(text, account, region)
    if isinstance(reference, AliasReference):
        raise ServiceError("InvalidArnException", "Key Aliases are not supported for this operation.")
    return reference


def expand_key_name(text: str) -> str:
    """Expand a bare key name to its alias, and return any other key reference unchanged.

    Keystead's own operations also accept the name given to Keystead.CreateKey, which is the alias without ``alias/``.
    """
    is_complete = not text or is_key_id(text) or text.startswith(("arn:", ALIAS_PREFIX))
    return text if is_complete else f"{ALIAS_PREFIX}{text}"


@cache_results("key_names", lambda _reference, text, *_: 350 + 2 * getsizeof(text))
def parse_key_reference(text: str, account: AccountId, region: Region) -> KeyIdReference | AliasReference:
    """Parse a key ID, key ARN, alias name or alias ARN.

    Raises:
        ServiceError: NotFoundException if it names no key of this region.
    """
    resource = text
    if text.startswith("arn:"):
        arn = parse_arn(text)
        if arn is None:
            raise build_invalid_key_id_error(text)
        if arn.region != region:
            raise ServiceError("NotFoundException", f"Invalid arn {arn.region}")
        account, resource = arn.account, arn.resource.removeprefix(KEY_RESOURCE_PREFIX)
    if resource.startswith(ALIAS_PREFIX):
        alias_or_id = AliasReference(account, region, AliasName(resource))
        if len(resource) > MAX_ALIAS_LENGTH:
            raise alias_or_id.build_not_found_error()
        return alias_or_id
    if not is_key_id(resource):
        raise build_invalid_key_id_error(resource)
    return KeyIdReference(account, region, KeyId(resource))


def verify_key_is_the_requested_one(reference: KeyReference, key: VerifiedKeyRecord) -> None:
    """Check that ``key`` is the key that the request refers to.

    Raises AliasMoved if the request uses an alias that does not point to this key, and RecordError for any other
    mismatch.
    """
    if not reference.refers_to(key):
        if isinstance(reference, AliasReference):
            raise AliasMoved("the requested alias does not point to the key that was loaded for it")
        raise RecordError("the record is not of the key that was asked for")


def build_invalid_key_id_error(text: str) -> ServiceError:
    """Return the error for a string that is not a key reference."""
    return ServiceError("NotFoundException", f"Invalid keyId '{text}'")
