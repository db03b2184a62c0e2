"""Shares the key store registry between hosts through the database, sealed under keys that all of them can fetch.

Only one key store service is active at a time. Another one takes over only if it can open the shared registry.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final, TypeAlias

from keystead.core.ports import Disk, Randomness
from keystead.errors import OperatorError, PeerUnavailable, Refusal, RepositoryError, SealError
from keystead.persistence.database import Database
from keystead.persistence.sealed_file import SealedFile
from keystead.persistence.shared_register import KEY_STORES, SharedRegister, newest
from keystead.primitives.secret import Secret
from keystead.services.key_stores.register import Register

AskForKeys: TypeAlias = Callable[[], Awaitable[Sequence[Secret]]]
"""Returns the registry's keys, newest first, or none if there are none yet. Raises PeerUnavailable, Refusal."""
_LOOK_AT_DATABASE: Final = 1.0
_LOOK_AT_KEYS: Final = 2.0


def open_register(disk: Disk, randomness: Randomness) -> Register:
    """Return this host's registry; raises OperatorError."""
    try:
        return Register(disk, randomness)
    except Refusal as error:
        raise OperatorError(f"the key store registry cannot be read: {error}", "restore a backup") from None


async def take_over(file: SealedFile, database: Database, ask: AskForKeys) -> None:
    """Replace the local file with the one in the database, unless the local one is newer.

    If both have the same generation, the database wins, because a change is stored there before the client gets its
    response. Raises SealError or FormatError if no available key opens it, PeerUnavailable, RepositoryError.
    """
    stored = await newest(database, KEY_STORES)
    if stored is None or stored == file.sealed or file.generation_of(stored) < file.generation_of(file.sealed):
        return
    try:
        file.put(stored)
    except SealError:
        for key in await ask():
            with suppress(SealError):
                file.put(stored, key)
                return
        raise


async def until_opened(file: SealedFile, database: Database, ask: AskForKeys, report: Callable[[str], object]) -> None:
    """Return once this host can open the shared registry. Until then it must not take over from another host."""
    while True:
        try:
            await take_over(file, database, ask)
        except RepositoryError:
            await asyncio.sleep(_LOOK_AT_DATABASE)
        except (PeerUnavailable, Refusal) as error:
            report(str(error))
            await asyncio.sleep(_LOOK_AT_DATABASE)
        else:
            return


async def open_shared_register(disk: Disk, database: Database, ask: AskForKeys, randomness: Randomness) -> Register:
    """Return the newest registry of all hosts, set up to share every change; raises OperatorError."""

    async def share(file: SealedFile) -> None:
        await SharedRegister(database, KEY_STORES, file).synchronize()

    file = open_register(disk, randomness).file
    try:
        await take_over(file, database, ask)
        await share(file)
    except (RepositoryError, PeerUnavailable, Refusal) as error:
        raise OperatorError(
            f"cannot read the shared key stores: {error}", "check the database", may_pass=True
        ) from None
    register = open_register(disk, randomness)
    register.share = share
    return register


async def follow_keys(register: Register, ask: AskForKeys, report: Callable[[str], object]) -> None:
    """Reseal the registry whenever there is a newer key, until cancelled."""
    has_failed = False
    while True:
        try:
            await use_newest_key(register, ask)
        except (PeerUnavailable, Refusal, RepositoryError, OSError) as error:
            if has_failed:  # a single failure is normal while the authentication service starts
                report(str(error))
            has_failed = True
        else:
            has_failed = False
        await asyncio.sleep(_LOOK_AT_KEYS)


async def use_newest_key(register: Register, ask: AskForKeys) -> None:
    """Reseal the registry under the newest key, and share the result with other hosts.

    Raises PeerUnavailable, Refusal, RepositoryError, OSError.
    """
    register.use_keys(await ask())
    await register.until_shared()
