"""The recovery member, which runs a security module's code for the duration of one command.

Its medium can be unplugged at any moment, so every promise is stored durably before it is published.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from keystead.core.domain import change_request
from keystead.core.domain.change_request import ApprovedRequest
from keystead.core.domain.domain_token import BODY_CODEC, CODEC, token_hash
from keystead.core.protocols.module_session.messages import Attested, Offered, PublicIdentity
from keystead.errors import ForbiddenError, NotFoundError, OfferMissing, OperatorError, PromiseBroken, Refusal
from keystead.host.system import HostClock, HostDisk
from keystead.persistence.domain_directory import Documents, DomainDirectory
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.secret import Secret
from keystead.services.security_module.membership.membership import Membership
from keystead.services.security_module.state import module_file, root_slot, store


class RecoveryMember:
    """An opened recovery member that has installed the newest domain version."""

    def __init__(self, state_store: store.StateStore, installed: Membership) -> None:
        """Wrap an opened state store. Use ``open_member`` or ``create_member`` instead of calling this directly."""
        self._state_store = state_store
        self._installed = installed

    def identity(self) -> PublicIdentity:
        """Return the member's public keys."""
        identity = self._state_store.identity
        public = identity.signing.public
        return PublicIdentity(
            public.ed25519, public.mldsa65, identity.sealing.public, identity.slot, identity.fingerprint
        )

    def offer(self) -> Offered:
        """Return the member's next public sealing key, for a renewal; raises Refusal if it is not in the domain."""
        return Offered(self._installed.offer(b""))

    def attestation(self) -> Attested:
        """Return a signed statement that the old sealing keys are destroyed; raises Refusal if the member is active."""
        return Attested(self._installed.attest_destruction())

    def succeed(self, approved: ApprovedRequest, documents: Documents) -> int:
        """Install an approved request on this member alone, publish the documents, and return the new version.

        Each step is durable, so the same request can be resumed after an interruption. If this raises Refusal, nothing
        was published.
        """
        now, version = HostClock().now(), self._installed.current.state.version + 1
        token = documents.begun
        if token is None or self._installed.promised != token_hash(token):
            token = self._installed.propose(change_request.APPROVED_CODEC.encode(approved), now)
            documents.begin(token)
        elif BODY_CODEC.decode(CODEC.decode(token).body).approved != approved:
            raise PromiseBroken("it has already promised a different request, which must be finished first")
        promise = self._installed.promise(token, None, now)
        documents.publish(version, token, {self._state_store.identity.id: promise})
        self._installed.ingest(token, (promise,), b"", now)
        return version

    def follow(self, view: DomainDirectory) -> None:
        """Install all newer domain versions; raises OperatorError if they do not continue the member's history."""
        try:
            self._installed.adopt(view.genesis)
            for predecessor, successor in view.successors():
                if successor.state.version > self._installed.current.state.version:
                    promises = view.promises(predecessor, successor)
                    self._installed.ingest(successor.encoded, promises, b"", HostClock().now())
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
        if self._installed.current.hash != view.hash:
            raise ForbiddenError(
                "the recovery member has seen newer documents of the domain", "copy the newest ones here"
            )

    def close(self) -> None:
        """Wipe the domain keys."""
        if not self._installed.blank:
            for key in self._installed.current.keys.values():
                key.wipe()


@contextmanager
def create_member(medium: Path, view: DomainDirectory, passphrase: Secret) -> Iterator[RecoveryMember]:
    """Create a member on an empty medium, or open an existing one; raises OperatorError."""
    if medium.exists() and not (medium / module_file.NAME).is_file() and (not medium.is_dir() or any(medium.iterdir())):
        raise ForbiddenError(f"{medium} is not empty", "choose a new directory, such as one on a removable medium")
    with _wake(medium, view, passphrase) as member:
        yield member


def matching_passphrase(medium: Path, passphrases: Sequence[Secret]) -> Secret:
    """Return the candidate passphrase that opens the medium, or the first one if none does."""
    first, *others = passphrases
    for other in others:
        with suppress(OperatorError):
            for secret in root_slot.PassphraseRootSlot(HostDisk(medium), SystemRandomness(), other).secrets().values():
                secret.wipe()
            return other
    return first


@contextmanager
def open_member(medium: Path, view: DomainDirectory, passphrase: Secret) -> Iterator[RecoveryMember]:
    """Open the member on a medium; raises OperatorError."""
    if not (medium / module_file.NAME).is_file():
        raise NotFoundError(
            f"there is no recovery member in {medium}", "specify the directory that keystead recovery make created"
        )
    with _wake(medium, view, passphrase) as member:
        yield member


@contextmanager
def _wake(medium: Path, view: DomainDirectory, passphrase: Secret) -> Iterator[RecoveryMember]:
    disk, randomness = HostDisk(medium), SystemRandomness()
    disk.hold()
    try:
        with passphrase:
            state_store = store.open_state_store(
                root_slot.PassphraseRootSlot(disk, randomness, passphrase), disk, randomness
            )
            installed = Membership(state_store, lambda: view.domain, randomness, lambda _: None)
            installed.resume()
            member = RecoveryMember(state_store, installed)
            member.follow(view)
            yield member
            member.close()
    finally:
        disk.release()
