"""Stores the key changes that modules made for services that cannot write to the key repository.

See ``spec/storage-service.md``.
"""

import asyncio
from collections.abc import Callable, Iterable
from typing import Final

from keystead.core.domain.state import Member
from keystead.core.keys.record import KeyTransaction
from keystead.core.keys.repository import KeyWriter
from keystead.core.protocols.module_session.messages import (
    QueuedKeyChangesResponse,
    ReadForwardedChanges,
    encode_key_changes_for_signing,
    expect_response,
)
from keystead.errors import (
    FormatError,
    PeerUnavailable,
    Refusal,
    RepositoryError,
    RepositoryUnavailable,
    SignatureError,
)
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.signatures import verify_ed25519
from keystead.services.coordinator.format_levels import ConnectedModule
from keystead.services.coordinator.installation.coordinator import EventLogger

POLL_INTERVAL_SECONDS: Final = 0.5
"""An account's first S3 upload can take this much longer, because it waits until its default key is stored."""


class ForwardedChangeWriter:
    """Polls each module for forwarded changes, and writes them to the key repository. Used on the event loop."""

    def __init__(
        self,
        writer: KeyWriter,
        modules: Iterable[ConnectedModule],
        members: Callable[[], Iterable[Member]],
        report: EventLogger,
    ) -> None:
        """``modules`` yields the current modules.

        ``members`` returns the members of the domain, whose signatures are accepted.
        """
        self._writer = writer
        self._modules = modules
        self._members = members
        self._report = report
        self._last_written: dict[bytes, int] = {}
        """The sequence number of the last change that was written, for each run (incarnation) of a module process."""

    async def run(self) -> None:
        """Poll the security modules for key changes, and write those to the database, until cancelled."""
        while True:
            await asyncio.gather(*(self._write_all(module) for module in self._modules))
            await asyncio.sleep(POLL_INTERVAL_SECONDS)

    async def _write_all(self, module: ConnectedModule) -> None:
        greeting = module.greeting
        if greeting is None:
            return
        try:
            while True:
                after = self._last_written.get(greeting.incarnation, 0)
                response = expect_response(
                    QueuedKeyChangesResponse, await module.send_admin_request(ReadForwardedChanges(after))
                )
                if not response.changes:
                    return
                keys = {member.id: member.ed25519 for member in self._members()}
                signed = encode_key_changes_for_signing(greeting.incarnation, after, response)
                verify_ed25519(
                    keys.get(greeting.module, b""), DomainSeparationLabel.FORWARDED_CHANGES, signed, response.signature
                )
                for change in response.changes:
                    await self._write(change)
                self._last_written[greeting.incarnation] = response.last
        except SignatureError:
            self._report("key_use_not_signed", module=greeting.module.hex())
        except PeerUnavailable, Refusal, FormatError:
            return  # retried at the next poll
        except RepositoryUnavailable as error:
            self._report("key_use_not_written", reason=str(error))

    async def _write(self, change: KeyTransaction) -> None:
        """Write a change to a key, and skip it if it conflicts with another write; raises RepositoryUnavailable."""
        try:
            await self._writer.apply(change, records_use=True)
        except RepositoryUnavailable:
            raise
        except RepositoryError:
            pass  # the storage service notices that, and repeats the use or the creation of the key
