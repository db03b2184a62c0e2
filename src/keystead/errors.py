"""All errors that Keystead raises on purpose.

    KeysteadError
    ├── ServiceError            an AWS KMS error to return to the client
    ├── KmipError               a KMIP error to return to the client
    ├── Refusal                 input from outside breaks a rule; nothing was changed
    │   ├── FormatError         malformed or non-canonical bytes
    │   ├── SealError           authenticated decryption failed
    │   ├── SignatureError      a signature or MAC is invalid
    │   ├── SessionError        an operator's session with a module, or a frame in it
    │   ├── ProofError          the proof that a client signed a request
    │   ├── DomainError         a change of the domain, or a module's membership
    │   ├── RecordError         a stored record does not match its key metadata
    │   ├── RotationError       rotation of domain keys
    │   ├── ShreddingError      shredding and deletion of customers' keys
    │   ├── RotationNotDue      automatic rotation of a customer's key
    │   ├── NotKept             the module cannot write its state
    │   ├── NotReady            the module needs a moment; retry
    │   ├── DeviceUnavailable   the device with the module's keys does not respond
    │   ├── NotInDevice         the device has no copy of a customer's key yet
    │   ├── NotTakenOver        a copy may not destroy the original's keys in a device
    │   ├── FormatLevelError    the installation's upgrade is unfinished
    │   └── AuditError          a module's audit trail
    ├── RepositoryError         the database rejected an operation; nothing was changed
    ├── PeerUnavailable         another process is unreachable or too slow
    ├── KeyStoreRequired        a custom key store must process a request first
    └── OperatorError           an error message for the command line, with the next step
        ├── UsageError          invalid arguments
        ├── ForbiddenError      a rule forbids the action
        ├── UnreachableError    a required process does not respond
        └── NotFoundError       the named resource does not exist

``core.protocols.aws_json.rendering`` turns a ServiceError into an HTTP response, and ``keystead.cli`` prints an
OperatorError. Clients see any other error as an internal failure without details. A Refusal crosses the wire as its
``number``; numbers are never reused.
"""

from typing import ClassVar


class KeysteadError(Exception):
    """Base class of all errors that Keystead raises on purpose."""


class ServiceError(KeysteadError):
    """An AWS KMS error, as the client receives it.

    ``code`` is the name in the AWS service model, such as "ValidationException". ``message`` is None for errors that
    AWS KMS sends without one. A long message loses its middle, because it may quote a request of any size.
    """

    MAX_MESSAGE_BYTES = 140_000
    """Enough to quote the longest policy, as AWS does, while a whole batch of errors still fits into one message."""
    _KEPT_CHARACTERS = 16_000

    def __init__(self, code: str, message: str | None = None) -> None:
        if message is not None and len(message.encode(errors="replace")) > self.MAX_MESSAGE_BYTES:
            message = f"{message[: self._KEPT_CHARACTERS]}...{message[-self._KEPT_CHARACTERS :]}"
        super().__init__(code if message is None else f"{code}: {message}")
        self.code = code
        self.message = message


class KmipError(KeysteadError):
    """A KMIP error, as the client receives it. ``reason`` is the number of the Result Reason."""

    def __init__(self, reason: int, message: str) -> None:
        super().__init__(message)
        self.reason = reason
        self.message = message


class Refusal(KeysteadError):
    """The input breaks a rule; nothing was changed."""

    number: ClassVar[int] = 1


class FormatError(Refusal):
    """The bytes are malformed, or not in the canonical encoding."""

    number = 2


class SealError(Refusal):
    """Decryption failed: wrong key, wrong purpose, or altered bytes."""

    number = 3


class UnknownSealingKey(SealError):
    """The file is sealed under a key that this host does not have."""

    number = 5


class SignatureError(Refusal):
    """The signature or MAC is invalid."""

    number = 4


class SessionError(Refusal):
    """The session, or a frame in it, is invalid."""

    number = 20


class HelloRefused(SessionError):
    """The operator's hello is too old, or dated in the future."""

    number = 21


class SessionExpired(SessionError):
    """The operator key token has expired."""

    number = 22


class UnknownOperator(SessionError):
    """The installed domain token does not list the operator."""

    number = 23


class NotPermitted(SessionError):
    """The operator lacks the required permission."""

    number = 24


class ReplayedFrame(SessionError):
    """The frame's sequence number was used before."""

    number = 25


class ReorderedFrame(SessionError):
    """The frame's sequence number is not the next one."""

    number = 26


class ReflectedFrame(SessionError):
    """The frame belongs to the opposite direction."""

    number = 27


class WrongModule(SessionError):
    """The frame is addressed to another module."""

    number = 28


class WrongIncarnation(SessionError):
    """The frame was made before the module restarted."""

    number = 29


class WrongConnection(SessionError):
    """The frame belongs to another connection."""

    number = 30


class ForgedFrame(SessionError):
    """The frame does not decrypt under the session key."""

    number = 31


class NotAttached(SessionError):
    """The connection needs an operator key token before the first frame."""

    number = 32


class AlreadyAttached(SessionError):
    """The connection already has an operator key token."""

    number = 33


class WrongOperator(SessionError):
    """The operator key token was issued to another operator."""

    number = 34


class ProofError(Refusal):
    """The proof that a client signed the request is invalid."""

    number = 40


class ProofExpired(ProofError):
    """The proof has expired, or is dated in the future."""

    number = 41


class ProofForged(ProofError):
    """The proof's MAC does not match the voucher's proof key."""

    number = 42


class WrongAudience(ProofError):
    """The proof was issued to another front end."""

    number = 43


class WrongBody(ProofError):
    """The request body is not the one that the client signed."""

    number = 44


class UnknownVoucher(ProofError):
    """The proof's issuer is not an operator with the permission to vouch."""

    number = 46


class ProofReplayed(ProofError):
    """The proof was already used to change this key."""

    number = 47


class WrongSignature(ProofError):
    """The client's own signature in the proof does not verify, or is for another request."""

    number = 48


class DomainError(Refusal):
    """The change of the domain is invalid."""

    number = 60


class WrongDomain(DomainError):
    """The document belongs to another domain."""

    number = 61


class WrongPredecessor(DomainError):
    """The request or token does not follow the installed domain token."""

    number = 62


class WrongVersion(DomainError):
    """The token's version is not the next one."""

    number = 63


class QuorumNotMet(DomainError):
    """The signatures do not satisfy the quorum rule for this kind of request."""

    number = 64


class RequestExpired(DomainError):
    """The change request has expired."""

    number = 65


class NotAMember(DomainError):
    """The module is not a member of the domain."""

    number = 66


class NotPinned(DomainError):
    """The module's configuration pins another domain."""

    number = 67


class PromiseBroken(DomainError):
    """The module has promised another successor of the installed token."""

    number = 68


class PromiseMissing(DomainError):
    """A required promise for this successor is missing or invalid."""

    number = 69


class StateMismatch(DomainError):
    """The requested change cannot be applied, or the proposed state is not its result."""

    number = 70


class UnsatisfiableRule(DomainError):
    """No set of operators can satisfy the quorum rule, or the constitutional rule is weaker than a routine rule."""

    number = 71


class NoDomain(DomainError):
    """The module has not installed a domain token yet."""

    number = 72


class RemovedOperator(DomainError):
    """The signer was removed from the domain."""

    number = 73


class InstallationDenied(DomainError):
    """The coordinator will not install the token; the message gives the reason."""

    number = 74


class TooEarly(DomainError):
    """The domain key must stay retired for longer before it can be dropped."""

    number = 75


class OfferMissing(DomainError):
    """The module lacks the private key to which the token is sealed."""

    number = 76


class Abandoned(DomainError):
    """The token was abandoned and can never be installed."""

    number = 77


class StillMember(DomainError):
    """The module is still a member and needs its sealing key."""

    number = 78


class NoKeeper(DomainError):
    """No other module is available to store this module's next root secret."""

    number = 79


class NotExportable(DomainError):
    """The module's domain keys are in a device, which cannot export them to every recipient."""

    number = 84


class RetiredKey(SealError):
    """The data is encrypted under a retired domain key, which must be reinstated first."""

    number = 81


class RecordError(Refusal):
    """The stored record does not match its key metadata, or belongs to another key."""

    number = 80


class AliasMoved(RecordError):
    """The alias no longer points to this key."""

    number = 82


class MaterialLost(RecordError):
    """This version's key material was damaged and discarded."""

    number = 83


class OutdatedRecord(RecordError):
    """The record is not used or rewrapped, because the key has changed since."""

    number = 85


class RotationError(Refusal):
    """The request concerning the rotation of domain keys is invalid."""

    number = 90


class MayNotRewrap(RotationError):
    """Only the coordinator may have records rewrapped."""

    number = 91


class RotationDenied(RotationError):
    """The coordinator will not carry out the rotation request; the message gives the reason."""

    number = 92


class DropDenied(RotationError):
    """The domain key cannot be retired or dropped yet; the message gives the reason."""

    number = 93


class ShreddingError(Refusal):
    """The request concerning the shredding or deletion of a key is invalid."""

    number = 95


class NotShredded(ShreddingError):
    """The key is not marked for shredding, or copies of its material may still be readable."""

    number = 96


class DomainKeyNotDropped(NotShredded):
    """A domain key that may have encrypted the key's material still exists."""

    number = 184


class NeverHadMaterial(NotShredded):
    """The key is marked, but there is no material whose destruction a receipt could certify."""

    number = 185


class ReceiptRefused(ShreddingError):
    """The domain's documents contradict the shredding receipt."""

    number = 97


class EndNotDue(ShreddingError):
    """The key is not due for deletion or expiry by the module's clock."""

    number = 98


class NotAgreed(EndNotDue):
    """No second active member confirms that the key is due for deletion or expiry."""

    number = 99


class DeletionIsFinal(ShreddingError):
    """Not even a quorum can bring the key back; the message gives the reason."""

    number = 183


class RotationNotDue(Refusal):
    """The key is not due for automatic rotation, or is not enabled."""

    number = 155


class NotKept(Refusal):
    """The module cannot write its state, because its disk is full or faulty."""

    number = 156


class NotReady(Refusal):
    """The module is not ready yet, for example because it is generating an RSA key; retry soon."""

    number = 157


class DeviceUnavailable(Refusal):
    """The hardware security module that holds the module's keys does not respond, or refuses to use them."""

    number = 158


class NotInDevice(Refusal):
    """The module's hardware security module has no copy of a customer's key until the next domain key rotation."""

    number = 159


class NotTakenOver(Refusal):
    """The data is a copy, and the request would destroy a key that the original has in a hardware security module."""

    number = 170


class FormatLevelError(Refusal):
    """The installation's format level does not allow the operation."""

    number = 180


class NeedsHigherLevel(FormatLevelError):
    """The operation would write a data format that processes of an earlier version cannot read."""

    number = 181


class ProcessesTooOld(FormatLevelError):
    """Some processes cannot read the new formats, or do not respond."""

    number = 182


class AuditError(Refusal):
    """The audit trail is invalid or unavailable."""

    number = 160


class TrailBroken(AuditError):
    """An audit file does not continue the previous one."""

    number = 161


class NotWrittenDown(AuditError):
    """The module cannot write its audit trail, so it serves no requests."""

    number = 162


class PartUnavailable(AuditError):
    """The module no longer has this audit file, or is still writing it."""

    number = 163


class NotArchived(AuditError):
    """The archiver's acknowledgment does not allow the module to remove this audit file."""

    number = 164


class RepositoryError(KeysteadError):
    """The database rejected the operation; nothing was changed."""


class ConflictError(RepositoryError):
    """Another writer changed the row since it was read."""


class DuplicateError(RepositoryError):
    """The name is already taken."""


class QuotaExceeded(RepositoryError):
    """The account has reached its limit of keys."""


class FencedError(RepositoryError):
    """The write fence rejects new records under this domain key."""


class ChangesStopped(RepositoryError):
    """The database has lost changes, and accepts no others until an operator recovers them or accepts the loss."""


class ChangesMissing(ChangesStopped):
    """Backups are paused, because they would hide that the database has lost changes."""


class KeyRolledBack(RepositoryError):
    """The database has lost changes of this key, so its stored state must not be used."""


class LeaseLost(RepositoryError):
    """Another process has taken over this process's lease."""


class RepositoryUnavailable(RepositoryError):
    """The database is unreachable."""


class RepositoryConnectionsExhausted(RepositoryUnavailable):
    """The database server accepts no further connections."""


class RepositoryBusy(RepositoryUnavailable):
    """Another process has locked the database for too long."""


class PeerUnavailable(KeysteadError):
    """Another process is unreachable, or did not respond in time."""


class KeyStoreRequired(KeysteadError):
    """A custom key store must process the signed ``key_store_request`` before the module can finish."""

    def __init__(self, key_store_request: bytes) -> None:
        super().__init__("a custom key store must process its part first")
        self.key_store_request = key_store_request


class OperatorError(KeysteadError):
    """An error message for the person at the terminal, with the next step.

    ``is_transient`` marks errors that can disappear by themselves, such as a lock held by a process that is shutting
    down. ``details`` are lines to print before the next step.
    """

    def __init__(
        self, problem: str, next_step: str, *, is_transient: bool = False, details: tuple[str, ...] = ()
    ) -> None:
        super().__init__(f"{problem}; {next_step}")
        self.problem = problem
        self.next_step = next_step
        self.is_transient = is_transient
        self.details = details


class UsageError(OperatorError):
    """The command line is invalid; no request was sent."""


class ForbiddenError(OperatorError):
    """A rule forbids the action; nothing was changed."""


class CredentialsError(ForbiddenError):
    """The caller's credentials are missing, wrong or expired, so every further request would fail too."""


class UnreachableError(OperatorError):
    """A process that the command needs does not respond."""


class NotFoundError(OperatorError):
    """The named resource does not exist, or cannot be read."""


def _map_error_numbers_to_classes(root: type[Refusal]) -> dict[int, type[Refusal]]:
    found = {root.number: root}
    for child in root.__subclasses__():
        found |= _map_error_numbers_to_classes(child)
    return found


REFUSAL_CLASSES_BY_WIRE_CODE: dict[int, type[Refusal]] = _map_error_numbers_to_classes(Refusal)
"""Each Refusal class by the number that identifies it on the wire."""
