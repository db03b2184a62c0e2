"""Accepts submitted domain tokens, and completes their installation even after crashes."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import Protocol

from keystead.core.domain import checkpoints, domain_token, installation
from keystead.core.domain.release import ProofOfAbandonedDomainToken, verify_request_to_abandon_token
from keystead.core.keys.repository import WriteFenceForDomainKeys
from keystead.core.ports import Clock
from keystead.core.protocols.coordination import InstallDomainTokenRequest
from keystead.errors import ConflictError, InstallationDenied, PromiseMissing, Refusal, WrongVersion
from keystead.identifiers import ModuleId, OperatorId
from keystead.services.coordinator.installation.ledger import DomainTokenChain, DomainTokenInstallation
from keystead.services.coordinator.installation.submissions import build_denial_error, evaluate_submitted_domain_token


class EventLogger(Protocol):
    """Writes events to the log."""

    def __call__(self, event: str, **fields: object) -> object:
        """Write an event with its fields."""


class DomainDocumentPublisher(Protocol):
    """Publishes the domain documents, which every service can read. Changes are durable when a method returns."""

    def write_pending_domain_token(self, token: bytes) -> None:
        """Write the next domain token, which the modules are still installing, to the domain directory.

        This replaces any earlier pending token.
        """

    def remove_pending_token(self) -> None:
        """Remove the token that was being installed, because it was abandoned."""

    def write_installed_domain_token(
        self, version: int, token: bytes, promises: Mapping[ModuleId, bytes], base: bytes
    ) -> None:
        """Write a domain token that all modules have installed to the domain directory.

        ``promises`` holds the modules' signed promises to install it. They are written first, because readers need
        them to verify the token. So is ``base``, the previous token, if it follows a gap.
        """


class Coordinator:
    """The only writer of the ledger, which is the coordinator's in-memory chain of verified domain tokens.

    Used on the event loop; a lock serializes changes of the ledger. ``install_domain_token`` accepts a token. One
    ``DomainTokenInstaller`` per module then delivers the token, and reports the module's responses through the
    ``record_*`` methods, which advance the installation.
    """

    def __init__(
        self,
        ledger: DomainTokenChain,
        repository: installation.TokenRepository,
        fence: WriteFenceForDomainKeys,
        documents: DomainDocumentPublisher,
        clock: Clock,
        report: EventLogger,
    ) -> None:
        """``ledger`` must contain only the domain's first state (genesis); ``resume_token_installation`` fills it."""
        self.ledger = ledger
        self._repository = repository
        self._fence = fence
        self._documents = documents
        self._clock = clock
        self._report = report
        self.check_installable: Callable[[DomainTokenInstallation], Awaitable[None]] = _skip_domain_token_check
        """Raises a Refusal if an approved token must wait, because key records still need what it removes."""
        self._lock = asyncio.Lock()
        self._watchers: dict[Callable[[], None], None] = {}  # a dict keeps their order

    async def resume_token_installation(self) -> None:
        """Load and verify the stored domain tokens that are not in memory yet, and continue their installation.

        Called at startup, and after another coordinator changed the repository. Raises RepositoryUnavailable, and the
        errors of ``verify_next_domain_token`` and ``verify_promise_to_install_token``.
        """
        async with self._lock:
            await self._load_new_tokens_from_database()
            await self._advance_token_installation()

    async def install_domain_token(
        self, request: InstallDomainTokenRequest, reported: Collection[installation.DomainVersionReference]
    ) -> int:
        """Accept a submitted token and start its installation; return its version.

        The installation continues even if the caller is cancelled. Submitting the same token again is harmless.
        ``reported`` has the versions and hashes of the tokens that modules report as installed. Raises UnknownOperator,
        NotPermitted, SignatureError, InstallationDenied, and the errors of ``verify_next_domain_token``.
        """
        # Shielded from cancellation: once the database has the token, the in-memory ledger must get it too, even if the
        # operator disconnects.
        return await asyncio.shield(self._install_domain_token(request, reported))

    async def _install_domain_token(
        self, request: InstallDomainTokenRequest, reported: Collection[installation.DomainVersionReference]
    ) -> int:
        async with self._lock:
            evaluated = evaluate_submitted_domain_token(self.ledger, request, reported, self._clock.now())
            version, outcome = evaluated.position.version, evaluated.outcome
            if outcome is None:
                return version
            if isinstance(outcome, DomainTokenInstallation):
                await self.check_installable(outcome)
                if evaluated.superseded is not None:
                    await self._set_stage(evaluated.superseded, installation.TokenInstallationStage.INSTALLED)
            submission = installation.TokenSubmission(
                token=request.token,
                position=evaluated.position,
                predecessor=evaluated.predecessor,
                submitter=OperatorId(request.submitter),
                decision=evaluated.decision,
                decided=self._clock.now(),
            )
            await self._record_submission(submission)
            if isinstance(outcome, Refusal):
                raise outcome
            await self._start_installing_domain_token(outcome, submission.decided)
            return version

    async def install_token_recovered_from_module(self, token: bytes) -> None:
        """Take over an unfinished domain change whose token a module has, but this coordinator does not.

        The module has promised to install that token, which blocks all other changes until it is installed or
        abandoned. Does nothing while another token is being installed.

        Raises the errors of ``verify_next_domain_token``, and InstallationDenied if another coordinator has already
        taken over.
        """
        await asyncio.shield(self._install_token_recovered_from_module(token))

    async def _install_token_recovered_from_module(self, token: bytes) -> None:
        async with self._lock:
            await self._load_new_tokens_from_database()
            if self.ledger.installation_in_progress is not None:
                return
            entry = self.ledger.verify(token, None)
            await self.check_installable(entry)
            submission = reconstruct_token_submission(token, self._clock.now())
            await self._record_submission(submission)
            await self._start_installing_domain_token(entry, submission.decided)

    async def _start_installing_domain_token(self, entry: DomainTokenInstallation, decided: int) -> None:
        """Add an accepted and stored domain token to the in-memory chain, and start its installation."""
        entry.decided = decided
        self.ledger.append(entry)
        self._write_token_to_domain_directory(entry)
        await self._advance_token_installation()

    async def record_promise_to_install_token(self, member: ModuleId, promise: bytes) -> None:
        """Verify and store a security module's signed promise to install the pending domain token.

        Raises the errors of ``DomainTokenInstallation.verify_promise_to_install_token``.
        """
        async with self._lock:
            entry = self.ledger.installation_in_progress
            if entry is None:
                raise PromiseMissing("no token is being installed")
            entry.verify_promise_to_install_token(member, promise)
            await self._repository.save_promise_to_install_token(entry.position.hash, member, promise)
            entry.promises[member] = promise
            await self._advance_token_installation()

    async def record_installation(self, member: ModuleId, position: installation.DomainVersionReference) -> None:
        """Record that a member has installed the pending domain token. Reports of any other token are ignored."""
        async with self._lock:
            entry = self.ledger.installation_in_progress
            if entry is None or entry.position != position or member in entry.installed:
                return
            await self._repository.mark_token_installed_on_member(position.hash, member, self._clock.now())
            entry.installed.add(member)
            await self._advance_token_installation()

    async def abandon_pending_domain_token(self, approved: bytes) -> int:
        """Cancel the installation of the pending domain token, as a quorum decided; return the token's version.

        Raises the errors of ``verify_request_to_abandon_token``. Raises InstallationDenied in these cases:

        - The token in the request is not the one that is being installed.
        - A module has already installed the token.
        - All required members have promised to install the token, and the quorum declares members lost. A lost member
          may already have written records under the token's new domain key, so the installation must finish.
        """
        return await asyncio.shield(self._abandon_token_installation(approved))

    async def _abandon_token_installation(self, approved: bytes) -> int:
        async with self._lock:
            entry = self.ledger.installation_in_progress
            if entry is None:
                raise InstallationDenied("no token is being installed, so there is nothing to abandon")
            requested = verify_request_to_abandon_token(
                entry.predecessor, entry.successor.body.predecessor, approved, self._clock.now()
            )
            if requested.successor != entry.position.hash:
                raise InstallationDenied("the request cancels a different domain change than the one in progress")
            if entry.installed or (entry.have_required_members_promised and requested.lost):
                raise InstallationDenied(
                    "the domain change cannot be abandoned, because a security module may already have installed it"
                )
            if entry.abandonment != approved:
                await self._repository.save_request_to_abandon_token(entry.position.hash, approved)
                entry.abandonment, entry.stage = (
                    approved,
                    installation.TOKEN_INSTALLATION_TRANSITIONS[
                        entry.stage, installation.TokenInstallationEvent.ABANDON_APPROVED
                    ],
                )
                entry.releases.clear()
                self._report("installation_abandoned", version=entry.position.version)
            await self._advance_token_installation()
            return entry.position.version

    async def record_consent_to_abandon_token(self, member: ModuleId, release: bytes) -> None:
        """Verify and store a security module's signed statement that it will not install a cancelled domain token.

        Raises the errors of ``DomainTokenInstallation.verify_consent_to_abandon_token``.
        """
        async with self._lock:
            entry = self.ledger.installation_in_progress
            if entry is None or entry.stage is not installation.TokenInstallationStage.ABANDONING:
                return
            entry.verify_consent_to_abandon_token(member, release)
            await self._repository.save_consent_to_abandon_token(entry.position.hash, member, release)
            entry.releases[member] = release
            await self._advance_token_installation()

    def record_install_confirmation(
        self, member: ModuleId, position: installation.DomainVersionReference, statement: bytes
    ) -> None:
        """Save a security module's signed confirmation that it has installed the pending domain token.

        The confirmation is forwarded to other modules in two cases:

        - Operators tried to abandon the token too late. Modules that had consented need the confirmation before they
          install the token.
        - It comes from a new member. The other members need it before they send that member the domain keys.
        """
        entry = self.ledger.installation_in_progress
        if entry is None or entry.position != position:
            return
        known = entry.statement, entry.newcomer_statement
        entry.statement = entry.statement or statement
        if member == entry.next_member_needing_domain_keys:
            entry.newcomer_statement = statement
        if known != (entry.statement, entry.newcomer_statement):
            self._notify()

    def queue_domain_keys_for_new_member(
        self, position: installation.DomainVersionReference, statement: bytes, sealed: bytes
    ) -> None:
        """Keep the domain keys that an existing member has encrypted for a new member, until they are delivered.

        The recipient is identified by ``statement``, its signed confirmation that it has joined the domain.
        """
        entry = self.ledger.installation_in_progress
        if entry is not None and entry.position == position and entry.newcomer_statement == statement:
            entry.newcomer_keys = sealed
            self._notify()

    def discard_rejected_domain_keys(self, position: installation.DomainVersionReference, sealed: bytes) -> None:
        """Discard an encrypted copy of the domain keys that a new member rejected.

        The coordinator then requests a new copy from another member.
        """
        entry = self.ledger.installation_in_progress
        if entry is not None and entry.position == position and entry.newcomer_keys == sealed:
            entry.newcomer_keys = b""
            self._notify()

    async def mark_new_member_as_ready(self, member: ModuleId, position: installation.DomainVersionReference) -> None:
        """Record that a new member has received the domain keys. New members receive them one at a time."""
        async with self._lock:
            entry = self.ledger.installation_in_progress
            if entry is not None and entry.position == position:
                entry.served.add(member)
                entry.newcomer_statement = entry.newcomer_keys = b""
                await self._advance_token_installation()

    async def wait_until_installed(self, version: int) -> installation.DomainVersionReference:
        """Wait until all members have installed this version or a later one; return the installed version and hash."""
        changed = asyncio.Event()
        self.add_domain_change_listener(changed.set)
        try:
            while (installed := self.ledger.installed[1]).version < version:
                await changed.wait()
                changed.clear()
            return installed
        finally:
            self.remove_domain_change_listener(changed.set)

    def add_domain_change_listener(self, changed: Callable[[], None]) -> None:
        """Register a callback that runs whenever a domain token is accepted or its installation progresses.

        The callback must not block.
        """
        self._watchers[changed] = None

    def remove_domain_change_listener(self, changed: Callable[[], None]) -> None:
        """Remove a callback that ``add_domain_change_listener`` registered."""
        self._watchers.pop(changed, None)

    async def _record_submission(self, submission: installation.TokenSubmission) -> None:
        try:
            await self._repository.save_submitted_domain_token(submission)
        except ConflictError:
            await self._load_new_tokens_from_database()
            await self._advance_token_installation()
            raise build_denial_error(installation.SubmissionDecision.IN_FLIGHT) from None
        version, decision = submission.position.version, submission.decision.name.lower()
        self._report("installation_decided", version=version, decision=decision)

    async def _load_new_tokens_from_database(self) -> None:
        """Load the stored domain tokens that are not in memory yet, such as those another coordinator accepted."""
        for abandoned in await self._repository.list_abandoned_domain_tokens():
            self.ledger.abandonment_proofs[domain_token.hash_token(abandoned.token)] = ProofOfAbandonedDomainToken(
                abandoned.token,
                abandoned.abandonment,
                tuple(abandoned.releases[member] for member in sorted(abandoned.releases)),
            )
        in_flight = self.ledger.installation_in_progress
        if in_flight is not None and in_flight.position.hash in self.ledger.abandonment_proofs:
            self.ledger.entries.pop()  # abandoned by another coordinator
        unverified: dict[int, installation.AcceptedDomainToken] = {}
        for accepted in await self._repository.list_accepted_domain_tokens(self.ledger.newest[1].version):
            await asyncio.sleep(0)  # lets the leader renew its lease during a long history
            entry = self._verify_stored_token(accepted, unverified.get(accepted.version - 1))
            if entry is None:
                unverified[accepted.version] = accepted
                continue
            unverified.clear()
            _restore_progress(entry, accepted)
            self.ledger.append(entry)
            self._write_token_to_domain_directory(entry)
        if unverified:
            raise WrongVersion(f"version {max(unverified)} cannot be reached from {self.ledger.newest[1].version}")

    def _verify_stored_token(
        self, stored: installation.AcceptedDomainToken, base: installation.AcceptedDomainToken | None
    ) -> DomainTokenInstallation | None:
        """Return the entry for a token from the database; None if it can only be the base of a checkpoint."""
        state, _ = self.ledger.newest
        is_installed = stored.stage is installation.TokenInstallationStage.INSTALLED
        is_bounded = state.parameters.has_bounded_history
        if stored.version == state.version + 1 or not is_bounded:
            entry = self.ledger.verify(stored.token, None)
            lacks_promises = not entry.members_that_must_promise_to_install <= stored.promises.keys()
            return None if is_bounded and is_installed and lacks_promises else entry
        if base is None or not is_installed or not checkpoints.can_end_gap(stored.token):
            return None
        entry = self.ledger.verify(stored.token, None, base.token)
        if entry.predecessor.active_member_ids <= base.promises.keys():
            entry.base_promises = tuple(base.promises.values())
        return entry

    async def _advance_token_installation(self) -> None:
        """Advance the pending token's installation as far as possible. Each stage is stored before the next starts."""
        entry = self.ledger.installation_in_progress
        if entry is not None and entry.stage is installation.TokenInstallationStage.ABANDONING and entry.is_abandoned:
            await self._finish_abandoning_domain_token(entry)
            entry = None
        while entry is not None and (progress := entry.detect_stage_completion()) is not None:
            following = installation.TOKEN_INSTALLATION_TRANSITIONS[entry.stage, progress]
            if following is installation.TokenInstallationStage.SPREADING:
                # The repository must accept records under a new domain key before any member encrypts one under it.
                for key in entry.added_keys:
                    await self._fence.allow_writes(key, self._clock.now())
            await self._set_stage(entry, following)
        self._notify()

    async def _set_stage(self, entry: DomainTokenInstallation, stage: installation.TokenInstallationStage) -> None:
        await self._repository.set_token_installation_stage(entry.position.hash, stage)
        entry.stage = stage
        self._report("installation_advanced", version=entry.position.version, stage=stage.name.lower())
        self._write_token_to_domain_directory(entry)

    async def _finish_abandoning_domain_token(self, entry: DomainTokenInstallation) -> None:
        # No member has these keys or ever will, so the repository must reject records under them.
        for key in entry.added_keys if entry.have_required_members_promised else ():
            await self._fence.block_writes(key)
        await self._repository.mark_abandoned(entry.position.hash)
        self._documents.remove_pending_token()
        self.ledger.remove_abandoned_token()
        self._report("abandonment_completed", version=entry.position.version)

    def _notify(self) -> None:
        for changed in tuple(self._watchers):
            changed()

    def _write_token_to_domain_directory(self, entry: DomainTokenInstallation) -> None:
        """Write a domain token to the directory that all services of this host read.

        The token is first written as pending, before any module promises to install it, so that it cannot get lost. It
        is written as installed when its installation is complete.
        """
        if entry.stage is installation.TokenInstallationStage.INSTALLED:
            self._documents.write_installed_domain_token(
                entry.position.version, entry.successor.encoded, entry.promises, entry.successor.base
            )
        else:
            self._documents.write_pending_domain_token(entry.successor.encoded)


def reconstruct_token_submission(token: bytes, decided: int) -> installation.TokenSubmission:
    """Build a submission record for a domain token that was missing from the database and was found elsewhere.

    The real submitter is unknown, so the first operator that signed the token's request is recorded.
    """
    body = domain_token.decode_body(token)
    return installation.TokenSubmission(
        token=token,
        position=installation.DomainVersionReference(body.state.version, domain_token.hash_token(token)),
        predecessor=body.predecessor,
        submitter=OperatorId(body.approved.signatures[0].operator),
        decision=installation.SubmissionDecision.ACCEPTED,
        decided=decided,
    )


async def _skip_domain_token_check(entry: DomainTokenInstallation) -> None:
    del entry


def _restore_progress(entry: DomainTokenInstallation, stored: installation.AcceptedDomainToken) -> None:
    """Restore the progress of a domain token's installation from its database record.

    The modules' signed messages are verified again, because they will be forwarded to other modules.
    """
    for member, promise in stored.promises.items():
        entry.verify_promise_to_install_token(member, promise)
        entry.promises[member] = promise
    entry.installed.update(stored.installed)
    entry.abandonment = stored.abandonment
    for member, release in stored.releases.items():
        entry.verify_consent_to_abandon_token(member, release)
        entry.releases[member] = release
    entry.stage = stored.stage
    entry.decided = stored.decided
