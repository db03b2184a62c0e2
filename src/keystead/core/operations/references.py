"""References to keys and aliases in requests, and whether a record matches one.

There are four forms: key id, key ARN, alias name and alias ARN. Without an ARN, account and region are the caller's. An
id inside a ciphertext may refer to a key of any account.
"""

from functools import lru_cache
from typing import Final, TypeAlias

import msgspec

from keystead.core.keys.attachments import KeyAlias, read_aliases
from keystead.core.keys.record import ALIASES, OpenedKey
from keystead.core.policy.decision import CIPHERTEXT, unknown_resource
from keystead.core.protocols.proof import StandingClaims
from keystead.errors import AliasMoved, RecordError, ServiceError
from keystead.identifiers import AccountId, AliasName, KeyId, Region, alias_arn, is_key_id, key_arn, parse_arn

ALIAS: Final = "alias/"
KEY: Final = "key/"
LONGEST_ALIAS: Final = 256
"""In characters, including the prefix."""
CACHED_REFERENCES: Final = 4096


class KeyNamed(msgspec.Struct, frozen=True, gc=False):
    """A reference to a key by id or ARN."""

    account: AccountId
    region: Region
    key_id: KeyId

    def not_found(self) -> ServiceError:
        """Return NotFoundException for this key."""
        return ServiceError(
            "NotFoundException", f"Key '{key_arn(self.region, self.account, self.key_id)}' does not exist"
        )

    def not_found_error(self, caller: StandingClaims, action: str) -> ServiceError:
        """Return the error for a missing key. For another account's key it looks like a denial, to prevent probing."""
        return self.not_found() if self.account == caller.account else unknown_resource(caller.principal, action)

    def names(self, key: OpenedKey) -> bool:
        """Whether this refers to the key."""
        metadata = key.metadata
        return metadata.key_id == self.key_id and metadata.account == self.account and metadata.region == self.region


class AliasNamed(msgspec.Struct, frozen=True, gc=False):
    """A reference to a key by alias."""

    account: AccountId
    region: Region
    alias: AliasName

    @property
    def arn(self) -> str:
        """The ARN of the alias."""
        return alias_arn(self.region, self.account, self.alias)

    def not_found(self) -> ServiceError:
        """Return NotFoundException for this alias."""
        return ServiceError("NotFoundException", f"Alias {self.arn} is not found.")

    def not_found_error(self, caller: StandingClaims, action: str) -> ServiceError:
        """Return the error for a missing alias. For another account's it looks like a denial, to prevent probing."""
        return self.not_found() if self.account == caller.account else unknown_resource(caller.principal, action)

    def names(self, key: OpenedKey) -> bool:
        """Whether this refers to the key. The key's authenticated aliases decide, not the repository's index."""
        metadata = key.metadata
        return (
            metadata.account == self.account
            and metadata.region == self.region
            and alias_of(key, self.alias) is not None
        )


class CiphertextNamed(msgspec.Struct, frozen=True, gc=False):
    """A reference to a key by the id inside a ciphertext, which does not identify the account."""

    region: Region
    key_id: KeyId
    given: KeyNamed | AliasNamed | None = None
    """The reference in the request's key id, if it has one too."""

    def not_found_error(self, caller: StandingClaims, action: str) -> ServiceError:
        """Return the error for a missing key. It looks like a denial by another account's key, to prevent probing."""
        return unknown_resource(caller.principal, action, CIPHERTEXT)

    def names(self, key: OpenedKey) -> bool:
        """Whether this refers to the key."""
        return key.metadata.key_id == self.key_id and key.metadata.region == self.region


Reference: TypeAlias = KeyNamed | AliasNamed | CiphertextNamed


def is_in_account(reference: Reference, account: str) -> bool:
    """Whether the reference can only name a key of this account. The id in a ciphertext can name any account's."""
    return not isinstance(reference, CiphertextNamed) and reference.account == account


def reported_as(reference: Reference, key: OpenedKey) -> Reference:
    """Return the reference to use in errors: the one in the request if it refers to the key."""
    named = reference.given if isinstance(reference, CiphertextNamed) else None
    return named if named is not None and named.names(key) else reference


def alias_of(key: OpenedKey, name: str) -> KeyAlias | None:
    """Return the key's alias of that name, or None."""
    return next((alias for alias in read_aliases(key.attachment(ALIASES)) if alias.name == name), None)


def existing_alias(key: OpenedKey, name: AliasName) -> KeyAlias:
    """Return the key's alias with this name; raises AliasMoved if it has none."""
    alias = alias_of(key, name)
    if alias is None:
        raise AliasMoved("the key does not have the alias")
    return alias


@lru_cache(CACHED_REFERENCES)
def key_reference(text: str, account: AccountId, region: Region) -> KeyNamed:
    """Parse a key id or key ARN.

    Raises:
        ServiceError: InvalidArnException for an alias, NotFoundException if it names no key of this region.
    """
    reference = any_reference(text, account, region)
    if isinstance(reference, AliasNamed):
        raise ServiceError("InvalidArnException", "Key Aliases are not supported for this operation.")
    return reference


@lru_cache(CACHED_REFERENCES)
def of_name(text: str) -> str:
    """Expand a bare key name to its alias, and return any other key reference unchanged.

    Keystead's own operations also accept the name given to Keystead.CreateKey, which is the alias without ``alias/``.
    """
    is_complete = not text or is_key_id(text) or text.startswith(("arn:", ALIAS))
    return text if is_complete else f"{ALIAS}{text}"


@lru_cache(CACHED_REFERENCES)
def any_reference(text: str, account: AccountId, region: Region) -> KeyNamed | AliasNamed:
    """Parse a reference in any of the four forms.

    Raises:
        ServiceError: NotFoundException if it names no key of this region.
    """
    resource = text
    if text.startswith("arn:"):
        arn = parse_arn(text)
        if arn is None:
            raise invalid_key_id(text)
        if arn.region != region:
            raise ServiceError("NotFoundException", f"Invalid arn {arn.region}")
        account, resource = arn.account, arn.resource.removeprefix(KEY)
    if resource.startswith(ALIAS):
        named = AliasNamed(account, region, AliasName(resource))
        if len(resource) > LONGEST_ALIAS:
            raise named.not_found()
        return named
    if not is_key_id(resource):
        raise invalid_key_id(resource)
    return KeyNamed(account, region, KeyId(resource))


def verify_reference(reference: Reference, key: OpenedKey) -> None:
    """Raise RecordError if the record is not the referenced key, or AliasMoved if the alias does not point to it."""
    if not reference.names(key):
        if isinstance(reference, AliasNamed):
            raise AliasMoved("the key does not have the alias")
        raise RecordError("the record does not belong to the requested key")


def invalid_key_id(text: str) -> ServiceError:
    """Return the error for a string that is not a key reference."""
    return ServiceError("NotFoundException", f"Invalid keyId '{text}'")
