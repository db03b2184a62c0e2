"""Restores missing tokens in the coordinator's repository from the published documents of the domain.

The repository may be lost, or restored from an old backup. The documents are not trusted: a token counts as installed
only with the promises of all required members, because then no other token can be installed in its place.
"""

import asyncio
from collections.abc import Iterable, Mapping
from typing import Protocol

from keystead.core.domain.domain_token import hash_token
from keystead.core.domain.installation import TokenInstallationStage, TokenRepository
from keystead.core.keys.repository import WriteFenceForDomainKeys
from keystead.core.ports import Clock
from keystead.errors import PromiseMissing, Refusal
from keystead.identifiers import ModuleId
from keystead.services.coordinator.installation.coordinator import EventLogger, reconstruct_token_submission
from keystead.services.coordinator.installation.ledger import DomainTokenChain, DomainTokenInstallation


class DomainTokenFileReader(Protocol):
    """The published documents of the domain, unverified."""

    @property
    def last_started_domain_token(self) -> bytes | None:
        """The domain token that a coordinator most recently began to install on the security modules, or None.

        Its installation may since have been completed or cancelled.
        """

    def read_domain_token(self, version: int) -> bytes | None:
        """Return the domain token for this version of the domain; None if that version has not been installed."""

    def read_promises_to_install_token(self, version: int, members: Iterable[ModuleId]) -> Mapping[ModuleId, bytes]:
        """Return the given modules' stored promises to install the domain token of this version."""


async def rebuild_repository(
    ledger: DomainTokenChain,
    documents: DomainTokenFileReader,
    repository: TokenRepository,
    fence: WriteFenceForDomainKeys,
    clock: Clock,
    report: EventLogger,
) -> None:
    """Restore domain tokens that the database lacks from this host's token files. Safe to repeat after a crash.

    Call it before a coordinator reads the database. Pass a new ``ledger`` that has only the domain's genesis document,
    and discard it afterwards. Invalid files are reported and ignored. Raises RepositoryUnavailable.
    """
    accepted = await repository.list_accepted_domain_tokens()
    known = {hash_token(token.token) for token in (*accepted, *await repository.list_abandoned_domain_tokens())}
    installed = sum(token.stage is TokenInstallationStage.INSTALLED for token in accepted)
    begun = documents.last_started_domain_token
    if documents.read_domain_token(installed + 1) is None and (begun is None or hash_token(begun) in known):
        return
    writer, version = _RepositoryWriter(repository, fence, clock), 1
    try:
        while (token := documents.read_domain_token(version)) is not None:
            await asyncio.sleep(0)  # lets the leader renew its lease during a long history
            entry = ledger.verify(token, None)
            if version > installed:
                rival = next(
                    (hash_token(token.token) for token in accepted[version - 1 : version]), entry.position.hash
                )
                await writer.save_token_as_installed(
                    entry,
                    documents.read_promises_to_install_token(version, entry.members_that_must_promise_to_install),
                    rival,
                )
                report("installation_found", version=version)
            ledger.append(entry)
            version += 1
        if begun is not None and hash_token(begun) not in known | {ledger.newest[1].hash}:
            await writer.save_token_as_accepted(ledger.verify(begun, None))
    except Refusal as refusal:
        report("documents_refused", version=version, reason=str(refusal))


class _RepositoryWriter:
    """Writes verified tokens to the repository, in the same steps as an installation."""

    def __init__(self, repository: TokenRepository, fence: WriteFenceForDomainKeys, clock: Clock) -> None:
        self._repository = repository
        self._fence = fence
        self._clock = clock

    async def save_token_as_accepted(self, entry: DomainTokenInstallation) -> None:
        """Save a domain token in the database, marked as accepted by the coordinator but not yet installed."""
        await self._repository.save_submitted_domain_token(reconstruct_token_submission(entry, self._clock.now()))

    async def save_token_as_installed(
        self, entry: DomainTokenInstallation, promises: Mapping[ModuleId, bytes], rival: bytes
    ) -> None:
        """Store a domain token as installed, replacing any other accepted token of that version.

        Raises PromiseMissing unless all required members have signed a promise to install it.
        """
        for member, promise in promises.items():
            entry.verify_promise_to_install_token(member, promise)
        if entry.members_that_must_promise_to_install - promises.keys():
            raise PromiseMissing("some required members have not signed a promise to install the domain token")
        if rival != entry.position.hash:
            await self._repository.mark_abandoned(rival)
        await self.save_token_as_accepted(entry)
        for member, promise in promises.items():
            await self._repository.save_promise_to_install_token(entry.position.hash, member, promise)
        for key in entry.added_keys:
            await self._fence.allow_writes(key, self._clock.now())
        await self._repository.set_token_installation_stage(entry.position.hash, TokenInstallationStage.INSTALLED)
