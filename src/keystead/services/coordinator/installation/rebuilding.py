"""Restores missing tokens in the coordinator's repository from the published documents of the domain.

The repository may be lost, or restored from an old backup. The documents are not trusted: a token counts as installed
only with the promises of all required members, because then no other token can be installed in its place.
"""

import asyncio
from collections.abc import Iterable, Mapping

from keystead.core.domain.domain_token import hash_token
from keystead.core.domain.installation import AcceptedDomainToken, TokenInstallationStage, TokenRepository
from keystead.core.domain.state import DomainState
from keystead.core.keys.repository import WriteFenceForDomainKeys
from keystead.core.ports import Clock
from keystead.errors import Refusal
from keystead.identifiers import DomainKeyId, ModuleId
from keystead.persistence.domain.domain_directory import DomainTokenFiles
from keystead.services.coordinator.installation.coordinator import EventLogger, reconstruct_token_submission
from keystead.services.coordinator.installation.ledger import DomainTokenChain, DomainTokenInstallation


async def rebuild_repository(
    ledger: DomainTokenChain,
    documents: DomainTokenFiles,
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
    installed = max((token.version for token in accepted if token.stage is TokenInstallationStage.INSTALLED), default=0)
    begun = documents.last_started_domain_token
    if not documents.list_versions_after(installed) and (begun is None or hash_token(begun) in known):
        return
    writer = _RepositoryWriter(repository, fence, clock, installed, accepted)
    first_state, first_position = ledger.newest
    try:
        for predecessor, successor in documents.iter_verified_tokens(first_state, first_position.hash):
            await asyncio.sleep(0)  # lets the leader renew its lease during a long history
            entry = DomainTokenInstallation(predecessor=predecessor, successor=successor)
            if entry.position.version > installed:
                await writer.save_installation(entry, documents)
                report("installation_found", version=entry.position.version)
            ledger.entries = [entry]  # only the newest one is needed
        if begun is not None and hash_token(begun) not in known | {ledger.newest[1].hash}:
            ledger.verify(begun, None)
            await repository.save_submitted_domain_token(reconstruct_token_submission(begun, clock.now()))
    except Refusal as refusal:
        report("documents_refused", version=ledger.newest[1].version + 1, reason=str(refusal))


class _RepositoryWriter:
    """Writes verified tokens to the repository, in the same steps as an installation."""

    def __init__(
        self,
        repository: TokenRepository,
        fence: WriteFenceForDomainKeys,
        clock: Clock,
        installed_version: int,
        accepted: Iterable[AcceptedDomainToken],
    ) -> None:
        self._repository = repository
        self._fence = fence
        self._clock = clock
        self._installed_version = installed_version
        self._pending = {token.version: token.token for token in accepted if token.version > installed_version}

    async def save_installation(self, entry: DomainTokenInstallation, documents: DomainTokenFiles) -> None:
        """Store a token whose promises are verified as installed, and first its base if it follows a gap."""
        members = entry.members_that_must_promise_to_install
        promises = documents.read_promises_to_install_token(entry.position.version, members)
        if entry.successor.base and entry.predecessor.version > self._installed_version:
            base = entry.predecessor
            base_promises = documents.read_promises_to_install_token(base.version, base.active_member_ids)
            await self._save_token(entry.successor.base, base, base_promises)
        await self._save_token(entry.successor.encoded, entry.successor.state, promises)

    async def _save_token(self, token: bytes, state: DomainState, promises: Mapping[ModuleId, bytes]) -> None:
        for version, pending in self._pending.items():
            if self._installed_version < version <= state.version and pending != token:
                await self._repository.mark_abandoned(hash_token(pending))
        await self._repository.save_submitted_domain_token(reconstruct_token_submission(token, self._clock.now()))
        for member, promise in promises.items():
            await self._repository.save_promise_to_install_token(hash_token(token), member, promise)
        # The journal may still bring back records under keys that were added and dropped within a gap.
        for key in state.all_domain_keys:
            if key.added_version > self._installed_version:
                await self._fence.allow_writes(DomainKeyId(key.id), self._clock.now())
        await self._repository.set_token_installation_stage(hash_token(token), TokenInstallationStage.INSTALLED)
        self._installed_version = state.version
