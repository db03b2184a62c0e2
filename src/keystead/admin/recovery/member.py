"""The recovery member, which runs a security module's code for the duration of one command.

Its files are on a removable medium that can be unplugged at any moment. Each promise to install a domain token is
therefore stored durably before it is published.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from keystead.core.domain import change_request
from keystead.core.domain.change_request import ApprovedRequest
from keystead.core.domain.domain_token import BODY_CODEC, CODEC, hash_token
from keystead.core.protocols.module_session.messages import (
    ProposedSealingKeyResponse,
    PublicIdentity,
    SealingKeyDestructionResponse,
)
from keystead.errors import ForbiddenError, NotFoundError, OfferMissing, OperatorError, PromiseBroken, Refusal
from keystead.host.system import HostClock, HostDisk
from keystead.persistence.domain_directory import DomainDirectory, DomainDocuments
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.secret import Secret
from keystead.services.security_module.membership.membership import Membership
from keystead.services.security_module.state import module_file, root_slot, store


class RecoveryMember:
    """An opened recovery member that has installed the newest domain version."""

    def __init__(self, state_store: store.StateStore, membership: Membership) -> None:
        """Wrap an opened state store. Use ``open_member`` or ``create_member`` instead of calling this directly."""
        self._state_store = state_store
        self._membership = membership

    def get_public_identity(self) -> PublicIdentity:
        """Return the member's public keys."""
        identity = self._state_store.identity
        public = identity.signing.public
        return PublicIdentity(
            public.ed25519, public.mldsa65, identity.sealing.public, identity.slot, identity.fingerprint
        )

    def propose_sealing_key(self) -> ProposedSealingKeyResponse:
        """Return the member's next public key for receiving domain keys; raises Refusal if it is not in the domain."""
        return ProposedSealingKeyResponse(self._membership.propose_sealing_key(b""))

    def confirm_sealing_key_destruction(self) -> SealingKeyDestructionResponse:
        """Return a signed statement that the old private keys are destroyed; raises Refusal if the member is active."""
        return SealingKeyDestructionResponse(self._membership.attest_sealing_key_destruction())

    def install_request(self, approved: ApprovedRequest, documents: DomainDocuments) -> int:
        """Install an approved request on this member alone, publish the documents, and return the new version.

        Each step is durable, so the same request can be resumed after an interruption. If this raises Refusal, nothing
        was published.
        """
        now, version = HostClock().now(), self._membership.installed_domain.state.version + 1
        token = documents.installing_token
        if token is None or self._membership.promised_token_hash != hash_token(token):
            token = self._membership.build_next_token(change_request.APPROVED_REQUEST_CODEC.encode(approved), now)
            documents.publish_pending_token(token)
        elif BODY_CODEC.decode(CODEC.decode(token).body).approved != approved:
            raise PromiseBroken("it has already promised to install a different request, which must be finished first")
        promise = self._membership.promise_to_install(token, None, now)
        documents.publish_installed_token(version, token, {self._state_store.identity.id: promise})
        self._membership.install_token(token, (promise,), b"", now)
        return version

    def catch_up(self, domain: DomainDirectory) -> None:
        """Install all newer domain versions; raises OperatorError if they do not continue the member's history."""
        try:
            self._membership.adopt_genesis(domain.genesis)
            for predecessor, successor in domain.iter_verified_tokens():
                if successor.state.version > self._membership.installed_domain.state.version:
                    promises = domain.read_install_promises(predecessor, successor)
                    self._membership.install_token(successor.encoded, promises, b"", HostClock().now())
        except OfferMissing:
            raise ForbiddenError(
                "this is an older copy of the recovery member, whose key has been renewed since",
                "use the medium with the renewed key",
            ) from None
        except Refusal as refusal:
            raise ForbiddenError(
                f"the recovery member cannot install the domain's documents: {refusal}",
                "copy the domain directory again",
            ) from None
        if self._membership.installed_domain.hash != domain.hash:
            raise ForbiddenError(
                "the recovery member has seen newer documents of the domain than these",
                "use the newest domain documents",
            )

    def close(self) -> None:
        """Wipe the domain keys from memory."""
        if not self._membership.has_no_domain:
            for key in self._membership.installed_domain.keys.values():
                key.wipe()


@contextmanager
def create_member(medium: Path, domain: DomainDirectory, passphrase: Secret) -> Iterator[RecoveryMember]:
    """Create a recovery member in the empty directory ``medium``, or open the one in it; raises OperatorError."""
    if (
        medium.exists()
        and not (medium / module_file.FILE_NAME).is_file()
        and (not medium.is_dir() or any(medium.iterdir()))
    ):
        raise ForbiddenError(f"{medium} is not empty", "choose a new directory, such as one on a removable medium")
    with _load_member(medium, domain, passphrase) as member:
        yield member


def select_passphrase(medium: Path, passphrases: Sequence[Secret]) -> Secret:
    """Return the candidate passphrase that decrypts the recovery member, or the first one if none does."""
    first, *others = passphrases
    for other in others:
        with suppress(OperatorError):
            for secret in (
                root_slot.PassphraseRootSecretStorage(HostDisk(medium), SystemRandomness(), other)
                .load_secrets()
                .values()
            ):
                secret.wipe()
            return other
    return first


@contextmanager
def open_member(medium: Path, domain: DomainDirectory, passphrase: Secret) -> Iterator[RecoveryMember]:
    """Open the recovery member in the directory ``medium``; raises OperatorError."""
    if not (medium / module_file.FILE_NAME).is_file():
        raise NotFoundError(
            f"there is no recovery member in {medium}", "specify the directory that keystead recovery make created"
        )
    with _load_member(medium, domain, passphrase) as member:
        yield member


@contextmanager
def _load_member(medium: Path, domain: DomainDirectory, passphrase: Secret) -> Iterator[RecoveryMember]:
    disk, randomness = HostDisk(medium), SystemRandomness()
    disk.lock()
    try:
        with passphrase:
            state_store = store.open_state_store(
                root_slot.PassphraseRootSecretStorage(disk, randomness, passphrase), disk, randomness
            )
            membership = Membership(state_store, lambda: domain.domain, randomness, lambda _: None)
            membership.install_stored_token()
            member = RecoveryMember(state_store, membership)
            member.catch_up(domain)
            yield member
            member.close()
    finally:
        disk.unlock()
