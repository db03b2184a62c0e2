"""The recovery member, which runs a security module's code for the duration of one command.

Its files are on a removable medium that can be unplugged at any moment. Each promise to install a domain token is
therefore stored durably before it is published.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from keystead.core.domain import change_request
from keystead.core.domain.change_request import ApprovedRequest
from keystead.core.domain.domain_token import BODY_CODEC, CODEC, hash_token
from keystead.core.domain.state import SealingKeyStatus
from keystead.core.protocols.module_session.messages import (
    ModulePublicKeysResponse,
    OfferResponse,
    SealingKeysDestroyedResponse,
)
from keystead.errors import ForbiddenError, NotFoundError, OfferMissing, OperatorError, PromiseBroken, Refusal
from keystead.host.system import HostClock, HostDisk
from keystead.persistence.domain.domain_directory import DomainDirectory, DomainTokenFiles
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.secret import Secret
from keystead.services.security_module.membership.membership import Membership
from keystead.services.security_module.state import module_file, root_slot, store


class RecoveryMember:
    """An opened recovery member that has installed the newest domain version."""

    def __init__(self, state_store: store.StateStore, membership: Membership) -> None:
        """Wrap an opened state store. Use ``load_recovery_member`` or ``create_recovery_member`` instead of this."""
        self._state_store = state_store
        self._membership = membership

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
            self._membership.install_genesis_document(domain.genesis)
            for predecessor, successor in domain.iter_verified_tokens():
                if successor.state.version > self._membership.installed_domain.state.version:
                    promises = domain.read_promises_to_install_token(predecessor, successor)
                    self._membership.install_token(successor.encoded, promises, b"", HostClock().now(), successor.base)
        except OfferMissing:
            raise ForbiddenError(
                "these recovery files are an older copy: their key was replaced after the copy was made",
                "use the copy on which you last ran 'keystead recovery offer'",
            ) from None
        except Refusal as refusal:
            raise ForbiddenError(
                f"the recovery member cannot apply the changes in the domain directory: {refusal}",
                "get a fresh copy of the domain directory from a Keystead host",
            ) from None
        if self._membership.installed_domain.hash != domain.hash:
            raise ForbiddenError(
                "the domain directory is older than the domain version that the recovery member has already seen",
                "use an up-to-date copy of the domain directory",
            )

    def close(self) -> None:
        """Wipe the domain keys from memory."""
        if not self._membership.has_no_domain:
            for key in self._membership.installed_domain.keys.values():
                key.wipe()


@contextmanager
def create_recovery_member(medium: Path, domain: DomainDirectory, passphrase: Secret) -> Iterator[RecoveryMember]:
    """Create a recovery member in the empty directory ``medium``, and yield it; raises OperatorError.

    If the directory already contains a recovery member, that member is loaded instead.
    """
    if (
        medium.exists()
        and not (medium / module_file.FILE_NAME).is_file()
        and (not medium.is_dir() or any(medium.iterdir()))
    ):
        raise ForbiddenError(f"{medium} is not empty", "choose a new directory, such as one on a removable medium")
    with _load_member(medium, domain, passphrase) as member:
        yield member


def select_passphrase(directory: Path, passphrases: Sequence[Secret]) -> Secret:
    """Return the one of ``passphrases`` that decrypts the root secret in ``directory``, or else the first."""
    first, *others = passphrases
    for other in others:
        with suppress(OperatorError):
            for secret in (
                root_slot.PassphraseProtectedRootSecrets(HostDisk(directory), SystemRandomness(), other)
                .load_secrets()
                .values()
            ):
                secret.wipe()
            return other
    return first


@contextmanager
def load_recovery_member(directory: Path, domain: DomainDirectory, passphrase: Secret) -> Iterator[RecoveryMember]:
    """Yield the recovery member (a security module that is kept offline) from ``directory``; raises OperatorError."""
    if not (directory / module_file.FILE_NAME).is_file():
        raise NotFoundError(
            f"{directory} does not contain the files of a recovery member",
            "specify the directory that you created with 'keystead recovery make'",
        )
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
            member = RecoveryMember(state_store, membership)
            member.apply_missed_domain_changes(domain)
            yield member
            member.close()
    finally:
        disk.unlock()
