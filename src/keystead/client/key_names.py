"""Converts the names that people give to keys into the identifiers of the KMS API. A name is an alias."""

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, Final

from keystead.errors import NotFoundError, OperatorError, ServiceError, UsageError
from keystead.host.advice import format_command

if TYPE_CHECKING:
    from keystead.client.kms_client import KmsClient

ALIAS_PREFIX: Final = "alias/"
HELD_STATE: Final = "Held"
_KEY_ID_PATTERN: Final = re.compile(r"(arn:.*:key/)?([0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|mrk-[0-9a-f]{32})")
_VALID_KEY_NAME_PATTERN: Final = re.compile(r"(?!aws/)[A-Za-z0-9/_-]{1,250}")


def expand_key_name(key: str) -> str:
    """Turn a short key name such as ``payroll`` into ``alias/payroll``; leave key IDs, aliases and ARNs unchanged."""
    return key if _KEY_ID_PATTERN.fullmatch(key) or key.startswith((ALIAS_PREFIX, "arn:")) else f"{ALIAS_PREFIX}{key}"


def is_valid_key_name(name: str) -> bool:
    """Return whether a user can give a key this name."""
    return bool(_VALID_KEY_NAME_PATTERN.fullmatch(name)) and not _KEY_ID_PATTERN.fullmatch(name)


def build_new_alias(name: str) -> str:
    """Return the alias for a new key; raises UsageError."""
    bare = name.removeprefix(ALIAS_PREFIX)
    if not is_valid_key_name(bare):
        raise UsageError(
            f"{name!r} cannot be the name of a key",
            "use up to 250 letters, digits, '/', '_' or '-'; the name must not look like a key ID or start with 'aws/'",
        )
    return f"{ALIAS_PREFIX}{bare}"


def resolve_key(client: KmsClient, key: str) -> str:
    """Return the ID or ARN of a key, because operations that manage keys accept no alias; raises ServiceError."""
    if _KEY_ID_PATTERN.fullmatch(key):
        return key
    return str(describe_key(client, key)["Arn"])


def describe_key(client: KmsClient, key: str) -> dict[str, Any]:
    """Return the ``KeyMetadata`` of a key, with the state ``Held`` if it is held; raises ServiceError."""
    name = expand_key_name(key)
    try:
        return dict(client.request("DescribeKey", KeyId=name)["KeyMetadata"])
    except ServiceError as error:
        if error.code == "NotFoundException":
            with suppress(ServiceError):
                if held := client.request("Keystead.DescribeShredding", KeyId=name).get("HeldKey"):
                    return {**held, "KeyState": HELD_STATE}
        raise


def fetch_names(client: KmsClient, key_id: str, action: str) -> list[str] | None:
    """Return all names of a key that the caller wants to destroy with this action; None if they cannot be read."""
    aliases = None
    with suppress(ServiceError):
        aliases = client.request("Keystead.CheckPermissions", KeyId=key_id, Actions=[action]).get("Aliases")
    if aliases is None:  # the action is denied or depends on its parameters, or the service is older
        try:
            aliases = [alias["AliasName"] for alias in client.list_all("ListAliases", "Aliases", KeyId=key_id)]
        except ServiceError:
            return None
    return sorted(alias.removeprefix(ALIAS_PREFIX) for alias in aliases)


def describe_names(names: Sequence[str] | None) -> str:
    """Return the sentence about a key's names in the question before its destruction."""
    if names is None:
        return "Its names could not be read, so it may have others."
    if len(names) > 1:
        return f"It has {len(names)} names: {', '.join(names)}."
    return f"Its only name is {names[0]}." if names else "It has no name."


def fetch_optional(client: KmsClient, operation: str, key: str) -> dict[str, Any]:
    """Return the response of an operation that reads a key; empty if the service refuses it."""
    try:
        return client.request(operation, KeyId=expand_key_name(key))
    except ServiceError:
        return {}


@contextmanager
def explain_missing_key(client: KmsClient, key: str) -> Iterator[None]:
    """Say that a key may be destroyed already. It is then unknown by name, like one that is misspelled."""
    try:
        yield
    except ServiceError as error:
        if error.code != "NotFoundException":
            raise
        raise build_missing_key_error(f"there is no key {key} in {client.region}") from None


def build_missing_key_error(problem: str, kind: type[OperatorError] = NotFoundError) -> OperatorError:
    """Return the error for a key to destroy, if nothing shows that it is destroyed."""
    shredded = format_command("audit", "show", "--operation", "Keystead.ShredKey")
    return kind(
        f"{problem}; it may already be shredded or deleted, which removes its names",
        f"to see the IDs of the shredded keys, run on the host: {shredded}",
        details=(f"check the name and --region: with the job view, {format_command('key', 'list')} shows the keys",),
    )


def explain_hold(key: str) -> tuple[str, str]:
    """Return why a held key is refused, and how to keep it."""
    return (
        f"{key} is past its end date and refused, but not destroyed yet",
        f"to keep it, ask an operator: {format_command('status')} on the host says whether a quorum can revive it",
    )
