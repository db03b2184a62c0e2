"""Accepts submitted domain tokens, and completes their installation even after crashes."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import Protocol

from keystead.core.domain import domain_token, installation
from keystead.core.domain.release import AbandonmentProof, verify_abandonment_request
from keystead.core.keys.repository import DomainKeyWriteFence
from keystead.core.ports import Clock
from keystead.core.protocols.coordination import InstallTokenRequest
from keystead.errors import ConflictError, InstallationDenied, PromiseMissing, Refusal
from keystead.identifiers import ModuleId, OperatorId
from keystead.services.coordinator.installation.ledger import DomainTokenChain, LedgerEntry
from keystead.services.coordinator.installation.submissions import build_denial_error, evaluate_submission


class EventLogger(Protocol):
    """Writes events to the log."""

    def __call__(self, event: str, **fields: object) -> object:
        """Write an event with its fields."""


class DomainDocumentPublisher(Protocol):
    """Publishes the domain documents, which every service can read. Changes are durable when a method returns."""

    def publish_pending_token(self, token: bytes) -> None:
        """Write the next domain token, which the modules are still installing, to the domain directory.

        This replaces any earlier pending token.
        """

    def remove_pending_token(self) -> None:
        """Remove the token that was being installed, because it was abandoned."""

    def publish_installed_token(self, version: int, token: bytes, promises: Mapping[ModuleId, bytes]) -> None:
        """Write a domain token that all modules have installed to the domain directory.

        ``promises`` holds the modules' signed commitments to this token. They are written first, because readers need
        them to verify the token.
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
        fence: DomainKeyWriteFence,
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
        self.check_installable: Callable[[LedgerEntry], Awaitable[None]] = _allow_any_token
        """Raises a Refusal if an approved token must wait, because key records still need what it removes."""
        self._lock = asyncio.Lock()
        self._watchers: dict[Callable[[], None], None] = {}  # a dict keeps their order

    async def resume(self) -> None:
        """Load and verify the stored domain tokens that are not in memory yet, and continue their installation.

        Called at startup, and after another coordinator changed the repository. Raises RepositoryUnavailable, and the
        errors of ``verify_next_token`` and ``verify_promise_to_install_token``.
        """
        async with self._lock:
            await self._catch_up()
            await self._advance()

    async def install(
        self, request: InstallTokenRequest, reported: Collection[installation.DomainVersionReference]
    ) -> int:
        """Accept a submitted token and start its installation; return its version.

        The installation continues even if the caller is cancelled. Submitting the same token again is harmless.
        ``reported`` has the versions and hashes of the tokens that modules report as installed. Raises UnknownOperator,
        NotPermitted, SignatureError, InstallationDenied, and the errors of ``verify_next_token``.
        """
        # Shielded from cancellation: once the database has the token, the in-memory ledger must get it too, even if the
        # operator disconnects.
        return await asyncio.shield(self._install(request, reported))

    async def _install(
        self, request: InstallTokenRequest, reported: Collection[installation.DomainVersionReference]
    ) -> int:
        async with self._lock:
            evaluated = evaluate_submission(self.ledger, request, reported, self._clock.now())
            version, outcome = evaluated.position.version, evaluated.outcome
            if outcome is None:
                return version
            if isinstance(outcome, LedgerEntry):
                await self.check_installable(outcome)
                if evaluated.superseded is not None:
                    await self._set_stage(evaluated.superseded, installation.InstallationStage.INSTALLED)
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
            await self._start_installation(outcome, submission.decided)
            return version

    async def install_promised_token(self, token: bytes) -> None:
        """Install a domain token that a module has promised to install, but that this coordinator does not know.

        Does nothing while another token is being installed. The coordinator takes over because the token's submitter
        may never return, and no other token can be installed before this one is installed or abandoned. Raises the
        errors of ``verify_next_token``, and InstallationDenied if another coordinator was first.
        """
        await asyncio.shield(self._install_promised_token(token))

    async def _install_promised_token(self, token: bytes) -> None:
        async with self._lock:
            await self._catch_up()
            if self.ledger.in_flight is not None:
                return
            entry = self.ledger.verify(token, None)
            await self.check_installable(entry)
            submission = build_recovered_submission(entry, self._clock.now())
            await self._record_submission(submission)
            await self._start_installation(entry, submission.decided)

    async def _start_installation(self, entry: LedgerEntry, decided: int) -> None:
        """Add an accepted and stored domain token to the in-memory chain, and start its installation."""
        entry.decided = decided
        self.ledger.append(entry)
        self._publish(entry)
        await self._advance()

    async def record_install_promise(self, member: ModuleId, promise: bytes) -> None:
        """Verify and store a security module's signed commitment to install the next version of the domain.

        Raises the errors of ``DomainTokenInstallation.verify_promise_to_install_token``.
        """
        async with self._lock:
            entry = self.ledger.in_flight
            if entry is None:
                raise PromiseMissing("no token is being installed")
            entry.check_install_promise(member, promise)
            await self._repository.save_install_promise(entry.position.hash, member, promise)
            entry.promises[member] = promise
            await self._advance()

    async def record_installation(self, member: ModuleId, position: installation.DomainVersionReference) -> None:
        """Record that a member has installed the pending domain token. Reports of any other token are ignored."""
        async with self._lock:
            entry = self.ledger.in_flight
            if entry is None or entry.position != position or member in entry.installed:
                return
            await self._repository.save_installation(position.hash, member, self._clock.now())
            entry.installed.add(member)
            await self._advance()

    async def abandon(self, approved: bytes) -> int:
        """Cancel the installation of the pending domain token, as a quorum decided; return the token's version.

        Raises the errors of ``verify_abandonment_request``. Raises InstallationDenied in these cases:

        - The token in the request is not the one that is being installed.
        - A module has already installed the token.
        - All members have committed to installing the token, and the quorum declares some of them lost. A lost member
          may already have written records under the token's new domain key, so the installation must finish.
        """
        return await asyncio.shield(self._abandon(approved))

    async def _abandon(self, approved: bytes) -> int:
        async with self._lock:
            entry = self.ledger.in_flight
            if entry is None:
                raise InstallationDenied("no token is being installed, so there is nothing to abandon")
            requested = verify_abandonment_request(
                entry.predecessor, entry.successor.body.predecessor, approved, self._clock.now()
            )
            if requested.successor != entry.position.hash:
                raise InstallationDenied("the request cancels a different domain change than the one in progress")
            if entry.installed or (entry.has_all_install_promises and requested.lost):
                raise InstallationDenied(
                    "the domain change cannot be abandoned, because a security module may already have installed it"
                )
            if entry.abandonment != approved:
                await self._repository.save_abandonment_request(entry.position.hash, approved)
                entry.abandonment, entry.stage = (
                    approved,
                    installation.TRANSITIONS[entry.stage, installation.InstallationEvent.ABANDON_APPROVED],
                )
                entry.releases.clear()
                self._report("installation_abandoned", version=entry.position.version)
            await self._advance()
            return entry.position.version

    async def record_abandon_confirmation(self, member: ModuleId, release: bytes) -> None:
        """Verify and store a security module's signed statement that it will not install a cancelled domain token.

        Raises the errors of ``DomainTokenInstallation.verify_consent_to_abandon_token``.
        """
        async with self._lock:
            entry = self.ledger.in_flight
            if entry is None or entry.stage is not installation.InstallationStage.ABANDONING:
                return
            entry.check_abandon_confirmation(member, release)
            await self._repository.save_abandon_confirmation(entry.position.hash, member, release)
            entry.releases[member] = release
            await self._advance()

    def record_install_confirmation(
        self, member: ModuleId, position: installation.DomainVersionReference, statement: bytes
    ) -> None:
        """Save a security module's signed confirmation that it has installed the pending domain token.

        The confirmation has two uses. If operators tried to cancel the token too late, it convinces the modules that
        had agreed to the cancellation to install the token after all. If it comes from a new member, it lets the other
        members send that member the domain keys.
        """
        entry = self.ledger.in_flight
        if entry is None or entry.position != position:
            return
        known = entry.statement, entry.newcomer_statement
        entry.statement = entry.statement or statement
        if member == entry.new_member:
            entry.newcomer_statement = statement
        if known != (entry.statement, entry.newcomer_statement):
            self._notify()

    def save_new_member_keys(
        self, position: installation.DomainVersionReference, statement: bytes, sealed: bytes
    ) -> None:
        """Keep the domain keys that an existing member has encrypted for a new member, until they are delivered.

        ``statement`` identifies the recipient. It is the new member's signed confirmation that it has installed the
        domain token that adds it.
        """
        entry = self.ledger.in_flight
        if entry is not None and entry.position == position and entry.newcomer_statement == statement:
            entry.newcomer_keys = sealed
            self._notify()

    def reject_new_member_keys(self, position: installation.DomainVersionReference, sealed: bytes) -> None:
        """Discard domain keys that the new member rejected, so that they are requested from another member."""
        entry = self.ledger.in_flight
        if entry is not None and entry.position == position and entry.newcomer_keys == sealed:
            entry.newcomer_keys = b""
            self._notify()

    async def record_new_member_ready(self, member: ModuleId, position: installation.DomainVersionReference) -> None:
        """Record that a new member has received the domain keys, so that the next new member can get them."""
        async with self._lock:
            entry = self.ledger.in_flight
            if entry is not None and entry.position == position:
                entry.served.add(member)
                entry.newcomer_statement = entry.newcomer_keys = b""
                await self._advance()

    async def wait_until_installed(self, version: int) -> installation.DomainVersionReference:
        """Wait until all members have installed this version or a later one; return the installed version and hash."""
        changed = asyncio.Event()
        self.watch(changed.set)
        try:
            while (installed := self.ledger.installed[1]).version < version:
                await changed.wait()
                changed.clear()
            return installed
        finally:
            self.unwatch(changed.set)

    def watch(self, changed: Callable[[], None]) -> None:
        """Register a callback that runs whenever a domain token is accepted or its installation progresses.

        The callback must not block.
        """
        self._watchers[changed] = None

    def unwatch(self, changed: Callable[[], None]) -> None:
        """Remove a callback that ``add_domain_change_listener`` registered."""
        self._watchers.pop(changed, None)

    async def _record_submission(self, submission: installation.TokenSubmission) -> None:
        try:
            await self._repository.save_submission(submission)
        except ConflictError:
            await self._catch_up()
            await self._advance()
            raise build_denial_error(installation.SubmissionDecision.IN_FLIGHT) from None
        version, decision = submission.position.version, submission.decision.name.lower()
        self._report("installation_decided", version=version, decision=decision)

    async def _catch_up(self) -> None:
        """Load the stored domain tokens that are not in memory yet, such as those another coordinator accepted."""
        for abandoned in await self._repository.list_abandoned():
            self.ledger.abandonment_proofs[domain_token.hash_token(abandoned.token)] = AbandonmentProof(
                abandoned.token,
                abandoned.abandonment,
                tuple(abandoned.releases[member] for member in sorted(abandoned.releases)),
            )
        in_flight = self.ledger.in_flight
        if in_flight is not None and in_flight.position.hash in self.ledger.abandonment_proofs:
            self.ledger.entries.pop()  # abandoned by another coordinator
        stored = await self._repository.list_accepted()
        for accepted in stored[len(self.ledger.entries) :]:
            entry = self.ledger.verify(accepted.token, None)
            _restore_progress(entry, accepted)
            self.ledger.append(entry)
            self._publish(entry)

    async def _advance(self) -> None:
        """Advance the pending token's installation as far as possible. Each stage is stored before the next starts."""
        entry = self.ledger.in_flight
        if entry is not None and entry.stage is installation.InstallationStage.ABANDONING and entry.is_abandoned:
            await self._finish_abandonment(entry)
            entry = None
        while entry is not None and (progress := entry.detect_stage_completion()) is not None:
            following = installation.TRANSITIONS[entry.stage, progress]
            if following is installation.InstallationStage.SPREADING:
                # The repository must accept records under a new domain key before any member encrypts one under it.
                for key in entry.added_keys:
                    await self._fence.allow_writes(key, self._clock.now())
            await self._set_stage(entry, following)
        self._notify()

    async def _set_stage(self, entry: LedgerEntry, stage: installation.InstallationStage) -> None:
        await self._repository.set_stage(entry.position.hash, stage)
        entry.stage = stage
        self._report("installation_advanced", version=entry.position.version, stage=stage.name.lower())
        self._publish(entry)

    async def _finish_abandonment(self, entry: LedgerEntry) -> None:
        # No member has these keys or ever will, so the repository must reject records under them.
        for key in entry.added_keys if entry.has_all_install_promises else ():
            await self._fence.block_writes(key)
        await self._repository.mark_abandoned(entry.position.hash)
        self._documents.remove_pending_token()
        self.ledger.mark_abandoned()
        self._report("abandonment_completed", version=entry.position.version)

    def _notify(self) -> None:
        for changed in tuple(self._watchers):
            changed()

    def _publish(self, entry: LedgerEntry) -> None:
        """Write a domain token to the directory that all services of this host read.

        Each token is written twice. It is first written as pending, before any module commits to it, so that it cannot
        get lost. It is written again when its installation is complete.
        """
        if entry.stage is installation.InstallationStage.INSTALLED:
            self._documents.publish_installed_token(entry.position.version, entry.successor.encoded, entry.promises)
        else:
            self._documents.publish_pending_token(entry.successor.encoded)


def build_recovered_submission(entry: LedgerEntry, decided: int) -> installation.TokenSubmission:
    """Build a submission record for a domain token that was missing from the database and was found elsewhere.

    The real submitter is unknown, so the first operator that signed the token's request is recorded.
    """
    body = entry.successor.body
    return installation.TokenSubmission(
        token=entry.successor.encoded,
        position=entry.position,
        predecessor=body.predecessor,
        submitter=OperatorId(body.approved.signatures[0].operator),
        decision=installation.SubmissionDecision.ACCEPTED,
        decided=decided,
    )


async def _allow_any_token(entry: LedgerEntry) -> None:
    del entry


def _restore_progress(entry: LedgerEntry, stored: installation.AcceptedToken) -> None:
    """Restore how far the installation of a domain token had progressed, from the database.

    The modules' signed messages, whether they commit to the token or agree to cancel it, are verified again, because
    they will be forwarded to other modules.
    """
    for member, promise in stored.promises.items():
        entry.check_install_promise(member, promise)
        entry.promises[member] = promise
    entry.installed.update(stored.installed)
    entry.abandonment = stored.abandonment
    for member, release in stored.releases.items():
        entry.check_abandon_confirmation(member, release)
        entry.releases[member] = release
    entry.stage = stored.stage
    entry.decided = stored.decided
