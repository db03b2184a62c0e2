"""The recovery member, which runs a security module's code for the duration of one command.

Its files are on a removable medium that can be unplugged at any moment. Each promise to install a domain token is
therefore stored durably before it is published.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from msgspec.structs import replace

from keystead.core.domain import change_request, own_recovery
from keystead.core.domain.change_request import ApprovedRequest
from keystead.core.domain.domain_token import BODY_CODEC, CODEC, hash_token
from keystead.core.domain.offer import PROPOSED_SEALING_KEY_CODEC
from keystead.core.domain.state import DomainState, SealingKeyStatus
from keystead.core.domain.succession import VerifiedDomainToken
from keystead.core.protocols.module_session.messages import (
    ModulePublicKeysResponse,
    OfferResponse,
    SealingKeysDestroyedResponse,
)
from keystead.errors import (
    ForbiddenError,
    NotFoundError,
    OfferMissing,
    OperatorError,
    PromiseBroken,
    Refusal,
    WrongDomain,
    WrongPredecessor,
)
from keystead.host.safe_paths import read_shared_file
from keystead.host.system import HostClock, HostDisk
from keystead.identifiers import ModuleId
from keystead.persistence.domain.domain_directory import DomainDirectory, DomainTokenFiles
from keystead.primitives import presence
from keystead.primitives.passphrases import list_spellings
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.secret import Secret
from keystead.services.security_module.backup_proof import MemoryDisk
from keystead.services.security_module.membership.membership import Membership
from keystead.services.security_module.membership.promises import (
    make_sealing_key_proposal,
    select_key_to_decrypt_domain_token,
)
from keystead.services.security_module.membership.tokens import DomainStateWithKeys
from keystead.services.security_module.state import module_file, root_slot, store


class RecoveryMember:
    """An opened recovery member. ``following.follow_domain`` brings it to the newest domain version."""

    def __init__(self, state_store: store.StateStore, membership: Membership) -> None:
        """Wrap an opened state store. Use ``load_recovery_member`` or ``create_recovery_member`` instead of this."""
        self._state_store = state_store
        self._membership = membership

    @property
    def id(self) -> ModuleId:
        """The member's ID."""
        return self._state_store.identity.id

    @property
    def version(self) -> int:
        """The domain version that the member has installed."""
        return self._membership.installed_domain.state.version

    def get_public_identity(self) -> ModulePublicKeysResponse:
        """Return the member's public keys."""
        identity = self._state_store.identity
        public = identity.signing.public_key
        return ModulePublicKeysResponse(
            public.ed25519, public.mldsa65, identity.sealing.public_key, identity.slot, identity.fingerprint
        )

    def propose_sealing_key(self) -> OfferResponse:
        """Return the public key with which future domain keys should be encrypted for this member.

        Raises Refusal if this member does not belong to the domain.
        """
        return OfferResponse(self._membership.propose_sealing_key(b""))

    def propose_sealing_key_without_following(self, domain: DomainDirectory) -> OfferResponse | None:
        """Propose a sealing key to a domain whose tokens the member has not installed.

        Returns None if that would overwrite a key that the member has proposed for another version. Raises Refusal.
        """
        record = self._state_store.record
        if record is None or domain.state.find_member(self.id) is None:
            return None
        if self._state_store.offered_key is not None:
            is_repeated = record.offer and PROPOSED_SEALING_KEY_CODEC.decode(record.offer).predecessor == domain.hash
            return OfferResponse(record.offer) if is_repeated else None
        self.require_sealing_key_of(domain.state)
        target = DomainStateWithKeys(domain.state, domain.hash, {})
        updated, key = make_sealing_key_proposal(
            self._state_store, replace(record, offer=b""), target, b"", SystemRandomness()
        )
        if key is not None:
            self._state_store.save_offer(key, updated)
        return OfferResponse(updated.offer)

    def find_own_recovery(self) -> own_recovery.OwnRecovery | None:
        """Return the recovery that this member has performed, unless it has followed the domain since."""
        record = self._state_store.record
        if record is None:
            return None
        return own_recovery.find_own_recovery(
            self.id, record.predecessor, record.token, self._membership.installed_domain.hash, record.promised_token
        )

    def set_aside_own_recovery(
        self, domain: DomainDirectory, predecessor: DomainState, successor: VerifiedDomainToken
    ) -> None:
        """Replace the member's own tokens with a token of ``domain``. The caller checks the conditions of ADR 0117."""
        promises = domain.read_promises_to_install_token(predecessor, successor)
        self._membership.replace_installed_token(predecessor, successor, promises, HostClock().now(), has_skipped=True)

    def require_sealing_key_of(self, state: DomainState) -> None:
        """Raise ForbiddenError if a state lists this member with a sealing key that the medium does not have."""
        try:
            select_key_to_decrypt_domain_token(self._state_store, state)
        except OfferMissing:
            raise _build_old_copy_error() from None

    def has_outstanding_sealing_keys(self) -> bool:
        """Return whether the domain waits for this member to attest that one of its sealing keys is destroyed."""
        return any(
            holder.module == self._state_store.identity.id and holder.fate is SealingKeyStatus.OUTSTANDING
            for holder in self._membership.installed_domain.state.holders
        )

    def confirm_sealing_keys_are_destroyed(self) -> SealingKeysDestroyedResponse:
        """Return a signed statement that this member's old sealing keys, which decrypted domain keys, are destroyed.

        Raises Refusal for an active member, which destroys an old key itself when it switches to a new one.
        """
        return SealingKeysDestroyedResponse(self._membership.attest_that_old_keys_are_destroyed())

    def apply_approved_change(
        self, approved: ApprovedRequest, documents: DomainTokenFiles, on_verified: Callable[[], None] = lambda: None
    ) -> int:
        """Apply an approved domain change on this member alone, and return the new domain version.

        The resulting domain token is published to ``documents``. Each step is durable, so the same request can be
        resumed after an interruption. If this raises Refusal, nothing was published. ``on_verified`` is called once
        the request has passed all checks, before the token is published.
        """
        now, version = HostClock().now(), self._membership.installed_domain.state.version + 1
        token = documents.last_started_domain_token
        if token is None or self._membership.pending_domain_token_hash != hash_token(token):
            token = self._membership.build_next_token(change_request.APPROVED_REQUEST_CODEC.encode(approved), now)
            documents.write_pending_domain_token(token)
        elif BODY_CODEC.decode(CODEC.decode(token).body).approved != approved:
            raise PromiseBroken("a different recovery request is still in progress, and must be finished first")
        promise = self._membership.promise_to_install_domain_token(token, None, now)
        on_verified()
        documents.write_installed_domain_token(version, token, {self._state_store.identity.id: promise})
        self._membership.install_token(token, (promise,), b"", now)
        return version

    def apply_missed_domain_changes(self, domain: DomainDirectory) -> None:
        """Apply all domain changes that were made while this member was offline.

        Raises OperatorError if ``domain`` conflicts with, or is older than, what this member has already applied.
        """
        try:
            for predecessor, successor in domain.iter_verified_tokens():
                if successor.state.version > self._membership.installed_domain.state.version:
                    promises = domain.read_promises_to_install_token(predecessor, successor)
                    self._membership.install_token(successor.encoded, promises, b"", HostClock().now(), successor.base)
        except OfferMissing:
            raise _build_old_copy_error() from None
        except WrongPredecessor:
            raise build_other_branch_error(self.version) from None
        except Refusal as refusal:
            raise ForbiddenError(
                f"the recovery member cannot apply the changes in the domain directory: {refusal}",
                "get a fresh copy of the domain directory from a Keystead host",
            ) from None
        if self.version > domain.state.version:
            raise build_older_documents_error(domain.state.version, self.version)
        if self._membership.installed_domain.hash != domain.hash:
            raise build_other_branch_error(self.version)

    def close(self) -> None:
        """Wipe the domain keys from memory."""
        if not self._membership.has_no_domain:
            for key in self._membership.installed_domain.keys.values():
                key.wipe()


def build_older_documents_error(version: int, seen_version: int) -> ForbiddenError:
    """Return the error for documents that would undo changes which the member has learned."""
    return ForbiddenError(
        f"the domain directory is older than the domain version that the recovery member has already seen: "
        f"it has version {version}, and the member has seen version {seen_version}",
        "use an up-to-date copy of the domain directory, or restore a newer backup",
    )


def build_other_branch_error(seen_version: int) -> ForbiddenError:
    """Return the error for documents that differ from those which the member has learned."""
    return ForbiddenError(
        f"the recovery member cannot apply the changes in the domain directory: up to version {seen_version}, it has "
        "followed another copy of this installation",
        "use the documents or a backup of that copy. If it was a rehearsal, THIS MEDIUM CANNOT RECOVER this "
        "installation: use an earlier copy of the medium, or create a new recovery member while the installation runs",
    )


def _build_old_copy_error() -> ForbiddenError:
    return ForbiddenError(
        "these recovery files are an older copy: their key was replaced after the copy was made",
        "use the copy on which you last ran 'keystead recovery offer'",
    )


@contextmanager
def create_recovery_member(medium: Path, domain: DomainDirectory, passphrase: Secret) -> Iterator[RecoveryMember]:
    """Create a recovery member in the empty directory ``medium``, and yield it; raises OperatorError.

    If the directory already contains a recovery member, that member is loaded instead.
    """
    if (
        presence.exists(medium)
        and not presence.is_file(medium / module_file.FILE_NAME)
        and (not presence.is_dir(medium) or any(medium.iterdir()))
    ):
        raise ForbiddenError(f"{medium} is not empty", "choose a new directory, such as one on a removable medium")
    with _load_member(medium, domain, passphrase) as member:
        yield member


def read_medium(directory: Path) -> MemoryDisk:
    """Return a copy of a recovery member's files in memory; raises NotFoundError, OSError."""
    _require_member_files(directory)
    paths = [directory / module_file.FILE_NAME, *presence.glob(directory, "passphrase-slot-[01]")]
    return MemoryDisk({path.name: read_shared_file(path) for path in paths})


def select_passphrase(disk: MemoryDisk, passphrases: Sequence[Secret]) -> Secret:
    """Return the spelling of one of ``passphrases`` that decrypts the root secret on ``disk``, or else the first."""
    spellings = [spelling for given in passphrases for spelling in list_spellings(bytes(given.view))]
    for spelling in dict.fromkeys(spellings):
        passphrase = Secret.from_buffer(bytearray(spelling))
        slot = root_slot.PassphraseProtectedRootSecrets(disk, SystemRandomness(), passphrase)
        with suppress(OperatorError):
            for secret in slot.load_secrets().values():
                secret.wipe()
            return passphrase
    return passphrases[0]


def _require_member_files(directory: Path) -> None:
    if not presence.is_file(directory / module_file.FILE_NAME):
        raise NotFoundError(
            f"{directory} does not contain the files of a recovery member",
            "specify the directory that you created with 'keystead recovery make'",
        )


@contextmanager
def load_recovery_member(directory: Path, domain: DomainDirectory, passphrase: Secret) -> Iterator[RecoveryMember]:
    """Yield the recovery member (a security module that is kept offline) from ``directory``; raises OperatorError."""
    _require_member_files(directory)
    with _load_member(directory, domain, passphrase) as member:
        yield member


@contextmanager
def _load_member(medium: Path, domain: DomainDirectory, passphrase: Secret) -> Iterator[RecoveryMember]:
    disk, randomness = HostDisk(medium), SystemRandomness()
    disk.lock()
    try:
        with passphrase:
            state_store = store.open_state_store(
                root_slot.PassphraseProtectedRootSecrets(disk, randomness, passphrase), disk, randomness
            )
            membership = Membership(state_store, lambda: domain.domain, randomness, lambda _: None)
            membership.install_stored_token()
            try:
                membership.install_genesis_document(domain.genesis)
            except WrongDomain:
                raise ForbiddenError(
                    f"the recovery member in {medium} belongs to another domain",
                    "use this domain's medium; each installation and each region has its own",
                ) from None
            with closing(RecoveryMember(state_store, membership)) as member:
                yield member
    finally:
        disk.unlock()
