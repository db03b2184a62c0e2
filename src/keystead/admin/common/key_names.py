"""Resolves the names of keys from a data directory's repository, for commands that work while no service runs."""

import asyncio
from contextlib import chdir
from pathlib import Path
from typing import Final

from keystead import errors
from keystead.client.key_names import ALIAS_PREFIX, expand_key_name
from keystead.host.advice import format_command
from keystead.host.data_directory import DataDirectory, locate_repository
from keystead.identifiers import (
    PARTITION,
    AccountId,
    AliasName,
    KeyId,
    Region,
    is_alias_name,
    key_arn,
    key_id_from_arn,
    parse_arn,
)
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.keys.key_reader import SqlKeyReader
from keystead.primitives import presence

_NAMES_TIMEOUT_SECONDS: Final = 5


def resolve_key_name(data: Path, key: str) -> str:
    """Return the ID of the key that a name, an alias or an alias ARN stands for now; raises OperatorError.

    Anything else is returned unchanged.
    """
    arn = parse_arn(key)
    alias = expand_key_name(key) if arn is None else arn.resource
    if not key or not alias.startswith(ALIAS_PREFIX) or not is_alias_name(alias):
        return key
    advice = f"use the key's ID or ARN, which {format_command('key', 'list')} shows"
    installation = DataDirectory(data).read_installation() if presence.is_dir(data) else None
    if installation is None:
        raise errors.NotFoundError(f"cannot look up the name {key}: there is no installation in {data}", advice)
    account = installation.account_id if arn is None else arn.account
    region = installation.region if arn is None else arn.region
    try:
        with chdir(data):  # the URL of a database can name files relative to the data directory
            key_id = asyncio.run(_read_alias(AccountId(account), Region(region), AliasName(alias)))
    except (errors.RepositoryError, errors.Refusal) as error:
        raise errors.NotFoundError(f"cannot look up the name {key}: {error}", advice) from None
    if key_id is None:
        shredded = format_command("audit", "show", "--operation", "Keystead.ShredKey")
        raise errors.NotFoundError(
            f"no key of account {account} in {region} has the name {key}",
            f"check the name with {format_command('key', 'list')}; a deleted or shredded key has no name, "
            f"so use its ID or ARN, which {shredded} or --operation ScheduleKeyDeletion lists",
        )
    return key_id


def resolve_key_id(data: Path, key: str) -> KeyId:
    """Return the ID of a key that is given by name, alias, ID or ARN; raises OperatorError."""
    return key_id_from_arn(key) or KeyId(resolve_key_name(data, key))


def resolve_key_arn(data: Path, key: str) -> str:
    """Return the ARN of a key that is given by name, alias or ID; raises OperatorError. An ARN stays unchanged."""
    installation = (
        None if key.startswith("arn:") or not presence.is_dir(data) else DataDirectory(data).read_installation()
    )
    if installation is None:
        return key
    return f"arn:{PARTITION}:kms:{installation.region}:{installation.account_id}:key/{resolve_key_name(data, key)}"


def read_key_names(data: Path) -> dict[str, str]:
    """Return the first name of each key that has one, by ARN; empty if the repository cannot be read."""
    if not presence.is_dir(data) or DataDirectory(data).read_installation() is None:
        return {}
    try:
        with chdir(data):
            return asyncio.run(_read_first_aliases())
    except errors.KeysteadError, OSError:
        return {}


async def _read_first_aliases() -> dict[str, str]:
    async with asyncio.timeout(_NAMES_TIMEOUT_SECONDS), open_database_context(locate_repository(Path())) as database:
        aliases = await SqlKeyReader(database).list_first_aliases()
    return {key_arn(region, account, key): name.removeprefix(ALIAS_PREFIX) for region, account, key, name in aliases}


async def _read_alias(account: AccountId, region: Region, alias: AliasName) -> str | None:
    async with open_database_context(locate_repository(Path())) as database:
        return await SqlKeyReader(database).resolve_alias(account, region, alias)
