"""The coordinator's verified chain of domain tokens, and the next message that each module needs."""

from bisect import bisect_right
from collections.abc import Iterable
from itertools import pairwise
from typing import TypeAlias

import msgspec

from keystead.core.domain import checkpoints, lineage, release
from keystead.core.domain.domain_token import list_recipients
from keystead.core.domain.genesis import verify_genesis_document
from keystead.core.domain.history_size import HistorySize, measure_history
from keystead.core.domain.installation import DomainVersionReference, TokenInstallationEvent, TokenInstallationStage
from keystead.core.domain.promise import get_members_needed_to_install_token, verify_promise_to_install_domain_token
from keystead.core.domain.state import DomainState
from keystead.core.domain.succession import VerifiedDomainToken
from keystead.core.domain.token_difference import encode_token_delta
from keystead.core.protocols.module_session import messages
from keystead.errors import NotPinned, PromiseBroken, PromiseMissing, StateMismatch
from keystead.identifiers import DomainId, DomainKeyId, ModuleId

Delivery: TypeAlias = (
    messages.AdoptGenesis
    | messages.PromiseSuccessor
    | messages.Ingest
    | messages.SkipToCheckpoint
    | messages.ReleaseSuccessor
    | messages.ExportRandomKey
    | messages.ImportRandomKey
)


class DomainTokenInstallation(msgspec.Struct, kw_only=True):
    """An accepted token, and the progress of its installation."""

    predecessor: DomainState
    successor: VerifiedDomainToken
    stage: TokenInstallationStage = TokenInstallationStage.ACCEPTED
    promises: dict[ModuleId, bytes] = msgspec.field(default_factory=dict)
    installed: set[ModuleId] = msgspec.field(default_factory=set)
    abandonment: bytes = b""
    """The approved request to abandon the token; empty if there is none."""
    releases: dict[ModuleId, bytes] = msgspec.field(default_factory=dict)
    statement: bytes = b""
    """A module's statement that it installed the token. Modules that agreed to abandon the token require it."""
    newcomer_statement: bytes = b""
    """The new member's statement that it installed the token. Members require it before they send the domain keys."""
    newcomer_keys: bytes = b""
    """The domain keys for the new member, encrypted to it by another member."""
    served: set[ModuleId] = msgspec.field(default_factory=set)
    """New members that have received the domain keys. Not stored, because sending the keys again is harmless."""
    decided: int = 0
    """When the token was accepted, in milliseconds since the epoch."""
    base_promises: tuple[bytes, ...] = ()
    """If the token follows a gap: the promises to install its base, as far as they are stored."""

    @property
    def position(self) -> DomainVersionReference:
        """The token's position in the chain of domain tokens: its version number and hash."""
        return DomainVersionReference(self.successor.state.version, self.successor.hash)

    @property
    def members_that_must_promise_to_install(self) -> frozenset[ModuleId]:
        """The security modules that must agree to this domain change before any module may apply it."""
        return get_members_needed_to_install_token(self.predecessor, self.successor)

    @property
    def members_that_must_install_token(self) -> frozenset[ModuleId]:
        """The security modules that must switch to the new domain state before the change is complete."""
        return self.successor.state.active_member_ids

    @property
    def next_member_needing_domain_keys(self) -> ModuleId | None:
        """The next new member that needs the domain keys from an existing member, if any."""
        return min(self._members_without_domain_keys, default=None)

    @property
    def _members_without_domain_keys(self) -> frozenset[ModuleId]:
        """The security modules that are joining the domain and have not yet received its keys."""
        state = self.successor.state
        recipient_ids = {member.id for member in list_recipients(state, self.successor.request.change)}
        return frozenset(state.members_by_id.keys() - recipient_ids - self.served)

    @property
    def installed_by_all(self) -> bool:
        """Whether every active security module has installed this domain token and has the domain keys."""
        return self.members_that_must_install_token <= self.installed and not self._members_without_domain_keys

    @property
    def pending_members(self) -> frozenset[ModuleId]:
        """The security modules that must respond before the installation of this domain token can continue."""
        if self.stage is TokenInstallationStage.ACCEPTED:
            return self.members_that_must_promise_to_install - self.promises.keys()
        if self.stage is TokenInstallationStage.ABANDONING:
            requested = release.verify_request_to_abandon_token(
                self.predecessor, self.successor.body.predecessor, self.abandonment, None
            )
            return (
                release.get_members_needed_to_abandon_token(self.predecessor, self.successor)
                - self.releases.keys()
                - frozenset(requested.lost)
            )
        return (self.members_that_must_install_token - self.installed) | self._members_without_domain_keys

    @property
    def added_keys(self) -> tuple[DomainKeyId, ...]:
        """The domain keys that the token adds."""
        known = {entry.id for entry in self.predecessor.domain_keys}
        return tuple(DomainKeyId(entry.id) for entry in self.successor.state.domain_keys if entry.id not in known)

    @property
    def wire_encoding(self) -> bytes:
        """This domain token as it is sent to modules: a delta from the previous version, or in full for version 1."""
        return encode_token_delta(self.successor) if self.predecessor.version else self.successor.encoded

    def verify_promise_to_install_token(self, member: ModuleId, promise: bytes) -> None:
        """Verify a module's signed promise to install this domain token and no other of the same version.

        Raises FormatError or SignatureError, or PromiseMissing if the promise is not from ``member`` or not for this
        token.
        """
        body, successor = self.successor.body, self.successor.hash
        if verify_promise_to_install_domain_token(self.predecessor, body.predecessor, successor, promise) != member:
            raise PromiseMissing("a member sent the promise of another member")

    @property
    def have_required_members_promised(self) -> bool:
        """Whether all required members have promised to install the token, so that a module could have installed it."""
        return self.members_that_must_promise_to_install <= self.promises.keys()

    @property
    def proof_that_token_was_abandoned(self) -> release.ProofOfAbandonedDomainToken:
        """The operators' signed request to abandon this domain token, with the modules' signed consents so far."""
        return release.ProofOfAbandonedDomainToken(
            self.successor.encoded, self.abandonment, tuple(self.releases[member] for member in sorted(self.releases))
        )

    @property
    def is_abandoned(self) -> bool:
        """Whether the collected signatures prove that no module has installed this domain token or ever will."""
        try:
            release.verify_domain_token_was_abandoned(
                self.predecessor, self.successor.body.predecessor, self.proof_that_token_was_abandoned
            )
        except PromiseBroken:
            return False
        return True

    def verify_consent_to_abandon_token(self, member: ModuleId, encoded: bytes) -> None:
        """Verify a module's signed consent to abandon this domain token, which means that it will never install it.

        The consent must refer to the operators' latest request to abandon the token. Raises FormatError, SignatureError
        or StateMismatch.
        """
        releaser = release.get_union_of_old_and_new_members(self.predecessor, self.successor).get(member)
        if releaser is None:
            raise StateMismatch("the release is from a module that could not install the token")
        requested = release.verify_request_to_abandon_token(
            self.predecessor, self.successor.body.predecessor, self.abandonment, None
        )
        release.verify_consent_to_abandon_domain_token(
            self.predecessor, self.successor.body.predecessor, requested, releaser, encoded
        )

    def detect_stage_completion(self) -> TokenInstallationEvent | None:
        """Return the event that moves this token's installation to its next stage; None if it must wait for modules."""
        if self.stage is TokenInstallationStage.SPREADING and self.installed_by_all:
            return TokenInstallationEvent.INSTALLED_BY_ALL
        if self.stage is TokenInstallationStage.ACCEPTED and self.have_required_members_promised:
            return TokenInstallationEvent.PROMISED_BY_ALL
        if self.stage is TokenInstallationStage.ABANDONING and self.installed and self.have_required_members_promised:
            return TokenInstallationEvent.FOUND_INSTALLED
        return None

    def choose_next_message_for_module(
        self, member: ModuleId, abandonment_proof: release.ProofOfAbandonedDomainToken | None
    ) -> Delivery | None:
        """Return the next message for a security module that is one domain version behind this token.

        Returns None if the module must wait for other modules.
        """
        if (
            self.stage is not TokenInstallationStage.INSTALLED
            and member not in release.get_union_of_old_and_new_members(self.predecessor, self.successor)
        ):
            return None  # not a member, so it only gets tokens that can no longer be abandoned
        if self.stage is TokenInstallationStage.ABANDONING and member not in self.releases:
            return messages.ReleaseSuccessor(self.abandonment)
        if self.stage in {TokenInstallationStage.SPREADING, TokenInstallationStage.INSTALLED}:
            promises = tuple(self.promises[member] for member in sorted(self.members_that_must_promise_to_install))
            return messages.Ingest(self.wire_encoding, promises, self.statement)
        if member in self.members_that_must_promise_to_install - self.promises.keys():
            # Even if the member has agreed to abandon the token, because another module may have installed it.
            return messages.PromiseSuccessor(self.wire_encoding, abandonment_proof)
        return None

    def choose_message_across_gap(self, version: int) -> Delivery:
        """Return the next message for a module that has a version before this token's base."""
        if version + 1 == self.predecessor.version and self.base_promises:
            # A member that was removed before it had installed the base still considers itself active.
            return messages.Ingest(self.successor.base, self.base_promises)
        return messages.SkipToCheckpoint(self.successor.base, self.successor.encoded, tuple(self.promises.values()))

    def choose_follow_up_message_for_module(self, member: ModuleId) -> Delivery | None:
        """Return the next message for a module that already has this domain token, or None.

        Such a message requests either a missing signed statement or a step in sending the domain keys to a new member.
        """
        if self.abandonment and not self.statement:
            # Ingest returns the member's statement of installation, which modules that gave up the token need.
            return messages.Ingest(self.successor.encoded, ())
        if member in self.members_that_must_promise_to_install - self.promises.keys():
            # A ledger restored from a backup may lack a promise that the member has made.
            return messages.PromiseSuccessor(self.successor.encoded)
        return self._choose_message_to_share_domain_keys(member)

    def _choose_message_to_share_domain_keys(self, member: ModuleId) -> Delivery | None:
        """Return the next message that helps a new member get the domain keys; None if ``member`` has nothing to do."""
        newcomer = self.next_member_needing_domain_keys
        if newcomer is None:
            return None
        if member != newcomer:
            return (
                messages.ExportRandomKey(self.newcomer_statement)
                if self.newcomer_statement and not self.newcomer_keys
                else None
            )
        if self.newcomer_keys:
            return messages.ImportRandomKey(self.newcomer_keys)
        return None if self.newcomer_statement else messages.Ingest(self.successor.encoded, ())  # returns the statement


class DomainTokenChain:
    """The chain of verified domain tokens (the *ledger*), from the domain's first state to the newest token."""

    def __init__(self, genesis: bytes, pin: DomainId) -> None:
        """Start at the domain's first state (the genesis).

        Raises NotPinned if it belongs to another domain, and what ``genesis.verify_genesis_document`` raises.
        """
        self._genesis = genesis
        self._initial = verify_genesis_document(genesis)
        if self._initial.domain != pin:
            raise NotPinned("the domain's founding document (genesis) does not match the configured domain id")
        self.entries: list[DomainTokenInstallation] = []
        self.abandonment_proofs: dict[bytes, release.ProofOfAbandonedDomainToken] = {}
        """Proofs of abandonment by token hash."""

    @property
    def newest(self) -> tuple[DomainState, DomainVersionReference]:
        """The domain state in the newest accepted token, and that token's version and hash."""
        if not self.entries:
            return self._initial, DomainVersionReference(0, self._initial.domain)
        return self.entries[-1].successor.state, self.entries[-1].position

    @property
    def installed(self) -> tuple[DomainState, DomainVersionReference]:
        """The domain state in the newest token that all members have installed, and that token's version and hash."""
        for entry in reversed(self.entries):
            if entry.stage is TokenInstallationStage.INSTALLED:
                return entry.successor.state, entry.position
        return self._initial, DomainVersionReference(0, self._initial.domain)

    @property
    def installation_in_progress(self) -> DomainTokenInstallation | None:
        """The newest domain token and its progress, if some security modules have yet to install it; else None."""
        return (
            self.entries[-1]
            if self.entries and self.entries[-1].stage is not TokenInstallationStage.INSTALLED
            else None
        )

    def verify(self, token: bytes, now: int | None, base: bytes = b"") -> DomainTokenInstallation:
        """Verify that a domain token is a valid next version of the domain, or forms a checkpoint with ``base``.

        Returns an object that tracks the token's installation, but does not add it to the chain. Raises the same errors
        as ``verify_next_domain_token``.
        """
        state, position = self.newest
        predecessor, successor = checkpoints.verify_later_token(state, position.hash, token, base, now)
        return DomainTokenInstallation(predecessor=predecessor, successor=successor)

    def append(self, entry: DomainTokenInstallation) -> None:
        """Add a domain token to this in-memory chain. The caller must first have saved it in the database."""
        self.entries.append(entry)

    def remove_abandoned_token(self) -> None:
        """Remove the newest domain token from memory, because operators have cancelled its installation.

        Call this after the database has recorded the cancellation.
        """
        entry = self.entries.pop()
        self.abandonment_proofs[entry.position.hash] = entry.proof_that_token_was_abandoned

    def remove_pruned_tokens(self, newest: DomainState) -> None:
        """Forget the tokens that this installed state prunes. The first token after a gap remains only as a base."""
        kept = self.entries[:1]
        for previous, entry in pairwise(self.entries):
            if lineage.is_pruned(newest, entry.position.version) or lineage.is_pruned(
                newest, entry.predecessor.version
            ):
                continue
            if previous is not kept[-1] and not entry.successor.base:
                entry.successor = msgspec.structs.replace(entry.successor, base=previous.successor.encoded)
                entry.base_promises = tuple(previous.promises.values())
            kept.append(entry)
        self.entries = kept

    def measure_history(self) -> HistorySize:
        """Return the size of the tokens and promises, which the domain directory holds too."""
        documents = []
        for entry in self.entries:
            token = entry.successor
            documents.append((entry.predecessor.version, len(token.base) + sum(map(len, entry.base_promises))))
            documents.append((token.state.version, len(token.encoded) + sum(map(len, entry.promises.values()))))
        return measure_history(self.installed[0], documents)

    def _find_entry_after(self, version: int) -> DomainTokenInstallation | None:
        index = bisect_right(self.entries, version, key=lambda entry: entry.successor.state.version)
        return self.entries[index] if index < len(self.entries) else None

    def choose_next_message_for_module(
        self, member: ModuleId, position: DomainVersionReference | None, promised: bytes | None = None
    ) -> Delivery | None:
        """Return the next message that brings a security module closer to the newest domain version.

        ``position`` is the version and hash of the module's current domain token, or None if the module has none.
        ``promised`` is the hash of the token that the module has promised to install next.

        Returns None if the module must wait. Also returns None if the coordinator does not know the module's current
        token, which means that the domain has forked or that the coordinator is out of date.
        """
        if position is None:
            return messages.AdoptGenesis(self._genesis)
        if not self.contains_version(position):
            return None
        following = self._find_entry_after(position.version)
        if following is not None and position.version < following.predecessor.version:
            return following.choose_message_across_gap(position.version)
        if following is not None:
            return following.choose_next_message_for_module(member, self.abandonment_proofs.get(promised or b""))
        return (
            None
            if self.installation_in_progress is None
            else self.installation_in_progress.choose_follow_up_message_for_module(member)
        )

    def contains_version(self, position: DomainVersionReference) -> bool:
        """Whether the chain contains this version with this hash. A module at a pruned version checks that itself."""
        if position.version == 0:
            return position.hash == self._initial.domain
        entry = self._find_entry_after(position.version - 1)
        if entry is None:
            return False
        base = DomainVersionReference(entry.predecessor.version, entry.successor.body.predecessor)
        return position.version < base.version or position in {base, entry.position}

    def has_module_promised_unknown_token(self, greeting: messages.Greeting) -> bool:
        """Whether a module has promised to install a domain token that the coordinator does not know.

        Such a promise blocks all other domain changes until that token is installed or abandoned. Returns False while a
        token is being installed.
        """
        newest = self.newest[1]
        follows = (greeting.version, greeting.token_hash) == (newest.version, newest.hash)
        return (
            follows
            and greeting.promised not in {None, *self.abandonment_proofs}
            and self.installation_in_progress is None
        )

    def list_members(self) -> Iterable[ModuleId]:
        """Return the sorted IDs of the domain's modules, including any that a change in progress adds or removes."""
        state, _ = self.newest
        before = self.entries[-1].predecessor.members_by_id if self.installation_in_progress is not None else {}
        return sorted(before.keys() | state.members_by_id.keys())


class CurrentDomainState:
    """Read-only access to the coordinator's chain of domain tokens."""

    def __init__(self, ledger: DomainTokenChain) -> None:
        self._ledger = ledger

    @property
    def domain(self) -> DomainId:
        """The domain's id."""
        return self.state.domain_id

    @property
    def state(self) -> DomainState:
        """The newest domain state that all members have installed."""
        return self._ledger.installed[0]
