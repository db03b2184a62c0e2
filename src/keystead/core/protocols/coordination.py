"""Messages between operators and the coordinator: installations, status, and rotations (``spec/coordination.md``).

Every message is one MessagePack array that starts with its type. The coordinator responds to the requests of a
connection in order. Operators sign requests to install a domain token, and commands that control a domain key rotation
(called *orders* in field names). No other message needs to be trusted. A command contains the rotation's number and the
count of its earlier commands, so it cannot be replayed.
"""

from enum import IntEnum, unique
from typing import Annotated, Final, Literal, TypeAlias

import msgspec

from keystead.core import encoding
from keystead.core.domain.quorum import RequestKind
from keystead.core.failures import FailureCode, parse_code
from keystead.core.protocols.module_session.messages import Level
from keystead.errors import REFUSAL_CLASSES_BY_WIRE_CODE, Refusal
from keystead.identifiers import OperatorId
from keystead.primitives.openssh import OperatorKey, OperatorPublicKey, verify_sshsig

ROTATION_SIGNATURE_NAMESPACE: Final = "keystead.rotation.v1"
NonNegativeInt = Annotated[int, msgspec.Meta(ge=0, lt=2**53)]
INSTALLATION_SIGNATURE_NAMESPACE: Final = "keystead.installation.v1"
Version = Annotated[int, msgspec.Meta(ge=0, lt=2**53)]


@unique
class RotationAction(IntEnum):
    """The actions that an operator can request for a domain key rotation. Numbers are never reused."""

    BEGIN = 1
    """Add a domain key, and rewrap all keys under it."""
    PAUSE = 2
    """Stop until resumed."""
    RESUME = 3
    THROTTLE = 4
    """Limit the number of keys rewrapped per second."""
    ABORT = 5
    """End the rotation. Rewrapped keys stay under the new domain key."""
    WAIVE_BACKUP = 6
    """Allow the old domain keys to be dropped without a backup that is newer than the last rewrapped record."""


class RotationCommand(msgspec.Struct, frozen=True, array_like=True):
    """The signed content of an operator's command to start or control a domain key rotation."""

    format: Literal[1]
    domain: encoding.Bytes32
    rotation: NonNegativeInt
    """The number of the rotation; to begin one, the number after the last."""
    orders: NonNegativeInt
    """Number of earlier commands for that rotation; 0 to begin one."""
    action: RotationAction
    limit: NonNegativeInt = 0
    """Keys per second, for THROTTLE; 0 for no limit."""


class SignedRotationCommand(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Request to execute a signed RotationCommand, encoded in ``order``. The response is RotationStatus."""

    order: bytes
    operator: encoding.OperatorIdField
    signature: bytes
    """The operator's SSHSIG over the encoded command."""


class RotationStatusRequest(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """Request for the status of the last rotation. The response is RotationStatus."""


class DomainKeyUsageCounts(msgspec.Struct, frozen=True, array_like=True):
    """The numbers of operations that all members performed under a domain key."""

    domain_key: encoding.Bytes16
    operations: NonNegativeInt
    refusals: NonNegativeInt
    """Operations that were refused because the domain key is retired."""


class RotationStatus(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """Status of the last rotation."""

    domain: encoding.DomainIdField
    number: NonNegativeInt
    """The rotation's number; 0 if there has never been a rotation."""
    orders: NonNegativeInt
    stage: str
    """The stage's name in lower case; empty if there has never been a rotation."""
    cause: str
    begun: encoding.Milliseconds
    paused: bool
    limit: NonNegativeInt
    done: NonNegativeInt
    """Number of rewrapped keys."""
    left: NonNegativeInt
    """Keys that still have to be rewrapped, or that an aborted rotation has not rewrapped."""
    left_behind: NonNegativeInt
    """Keys that are left under an old domain key because they are being shredded."""
    rate: NonNegativeInt
    """Keys that were rewrapped in the last second."""
    old: tuple[encoding.Bytes16, ...]
    new: encoding.Bytes16 | None
    """The new domain key; None until it is added."""
    obstacles: tuple[str, ...]
    """Conditions that still prevent dropping the old domain keys."""
    trouble: str
    """Why the rotation is stuck; empty if it is not."""
    counts: tuple[DomainKeyUsageCounts, ...]
    obstacle_codes: tuple[str, ...]
    """A failure code for each obstacle."""

    @property
    def seconds_left(self) -> int | None:
        """Estimated seconds until all keys are rewrapped; None if the current rate is 0."""
        return None if not self.rate else -(-self.left // self.rate)

    def list_obstacle_codes(self) -> list[FailureCode]:
        """Return the codes of the obstacles."""
        return list(map(parse_code, self.obstacle_codes))


class RotationScheduleRequest(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """Request for the state of automatic rotation. The response is RotationSchedule."""


class RotationSchedule(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """The limits at which the leader starts a rotation; 0 disables a limit."""

    max_age_seconds: NonNegativeInt
    max_operations: NonNegativeInt
    key_added: encoding.Milliseconds
    paused: bool
    old_keys: NonNegativeInt
    quorum_requests: tuple[RequestKind, ...]
    """The kinds of requests that a rotation makes, and that the leader may not sign alone."""


ROTATION_COMMAND_CODEC: Final[encoding.StrictCodec[RotationCommand]] = encoding.StrictCodec(
    RotationCommand, "a rotation command"
)


def sign_rotation_command(
    status: RotationStatus, action: RotationAction, operator: OperatorId, key: OperatorKey, limit: int = 0
) -> SignedRotationCommand:
    """Build and sign an operator's command for a domain key rotation.

    ``status`` describes the latest rotation. The action BEGIN starts a new rotation, and all other actions apply to the
    latest one.
    """
    written = encode_rotation_command(status, action, limit)
    return SignedRotationCommand(written, operator, key.sign(ROTATION_SIGNATURE_NAMESPACE, written))


def encode_rotation_command(status: RotationStatus, action: RotationAction, limit: int) -> bytes:
    """Return the bytes that an operator signs."""
    number, orders = (status.number + 1, 0) if action is RotationAction.BEGIN else (status.number, status.orders)
    return ROTATION_COMMAND_CODEC.encode(RotationCommand(1, status.domain, number, orders, action, limit))


def verify_rotation_command(request: SignedRotationCommand, public: OperatorPublicKey) -> RotationCommand:
    """Verify and decode a signed rotation command; raises SignatureError, FormatError."""
    verify_sshsig(public, ROTATION_SIGNATURE_NAMESPACE, request.order, request.signature)
    return ROTATION_COMMAND_CODEC.decode(request.order)


class InstallDomainTokenRequest(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Request to install a domain token. The response is AcceptedResponse."""

    token: bytes
    submitter: encoding.OperatorIdField
    signature: bytes
    """The submitter's SSHSIG over the token."""


class WaitForDomainVersionRequest(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Request to wait until every member has this version or a later one. The response is InstalledDomainVersion."""

    version: Version


class DomainStatusRequest(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Request for the status of the domain. The response is DomainStatus."""


class AbandonDomainTokenRequest(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """Request to abandon the current installation. The response is AcceptedResponse with its version."""

    approved: bytes
    """The approved change request to abandon it."""


class DiscardDamagedKeysRequest(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """Request to discard damaged parts of keys. AcceptedResponse, with the current version, confirms completion."""

    approved: bytes
    """The approved change request that names the keys."""


class UndeleteKeysRequest(msgspec.Struct, frozen=True, array_like=True, tag=10):
    """Request to bring back deleted keys. AcceptedResponse, with the current version, confirms completion."""

    approved: bytes
    """The approved change request that names the keys."""


class GetFormatLevelRequest(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """Request for the current format level and the levels that modules can read. The response is FormatLevelStatus."""


class RaiseFormatLevelRequest(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """Request to raise the format level. The response is FormatLevelStatus.

    The request is not signed: it prevents a downgrade to older versions, but grants no access.
    """

    level: Level


class AcceptedResponse(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Confirms a request. The coordinator will install an accepted token even if it crashes in the meantime."""

    version: Version


class InstalledDomainVersion(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The version that every member has."""

    version: Version
    token_hash: encoding.Bytes32


class ErrorResponse(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The request was rejected and changed nothing. ``number`` identifies the Refusal subclass."""

    number: int
    detail: str

    def to_exception(self) -> Refusal:
        """Return the error that the coordinator reported, as an exception."""
        return REFUSAL_CLASSES_BY_WIRE_CODE.get(self.number, Refusal)(self.detail)


class ModuleStatus(msgspec.Struct, frozen=True, array_like=True):
    """Status of a module, whether or not it is a member."""

    module: encoding.ModuleIdField
    name: str
    """The member's name; empty for other modules."""
    reachable: bool
    incarnation: encoding.Bytes16 | None = None
    version: Version | None = None
    """The version that the module last reported; None if it has no domain or has not responded yet."""
    trouble: str = ""
    """Why the installation is failing on this module; empty if it is not."""
    promised: bool = False
    """Whether it has promised to install the current token."""
    installed: bool = False
    """Whether it has installed the current token."""
    waited_for: bool = False
    """Whether the installation waits for it."""
    since: encoding.Milliseconds | None = None
    """When the installation started failing on this module."""
    retry: encoding.Milliseconds | None = None
    """When the next attempt starts; None during an attempt, or without a failure."""


class DomainStatus(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Status of the domain."""

    domain: encoding.DomainIdField
    version: Version
    """The version that every member has."""
    token_hash: encoding.Bytes32
    in_flight: Version | None
    """The version that is being installed, if any."""
    stage: str
    """Stage of the installation, in lower case; empty if there is none."""
    modules: tuple[ModuleStatus, ...]
    begun: encoding.Milliseconds | None = None
    """When the current installation was accepted."""
    in_flight_hash: encoding.Bytes32 | None = None
    """Hash of the token that is being installed."""


class SupportedFormatLevel(msgspec.Struct, frozen=True, array_like=True):
    """The newest format level that a member or an operator's processes read."""

    name: str
    newest: Annotated[int, msgspec.Meta(ge=0, lt=2**16)]
    """0 if a member does not respond."""


class FormatLevelStatus(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """The current format level, and the newest level that each process can read."""

    level: Level
    newest: Level
    """The newest level that the coordinator can read."""
    modules: tuple[SupportedFormatLevel, ...]
    """Every active member."""
    services: tuple[SupportedFormatLevel, ...]
    """The services that are connected to a module, such as front ends, by operator name. Several processes may share
    one operator key.
    """


Request: TypeAlias = (
    InstallDomainTokenRequest
    | WaitForDomainVersionRequest
    | DomainStatusRequest
    | SignedRotationCommand
    | RotationStatusRequest
    | RotationScheduleRequest
    | AbandonDomainTokenRequest
    | DiscardDamagedKeysRequest
    | UndeleteKeysRequest
    | GetFormatLevelRequest
    | RaiseFormatLevelRequest
)
Response: TypeAlias = (
    AcceptedResponse
    | InstalledDomainVersion
    | ErrorResponse
    | DomainStatus
    | RotationStatus
    | FormatLevelStatus
    | RotationSchedule
)

REQUEST_CODEC: Final[encoding.StrictCodec[Request]] = encoding.StrictCodec(Request, "a request to the coordinator")
RESPONSE_CODEC: Final[encoding.StrictCodec[Response]] = encoding.StrictCodec(
    Response, "a response from the coordinator"
)


def sign_request_to_install_token(token: bytes, submitter: OperatorId, key: OperatorKey) -> InstallDomainTokenRequest:
    """Return an operator's signed request that the coordinator install this domain token."""
    return InstallDomainTokenRequest(token, submitter, key.sign(INSTALLATION_SIGNATURE_NAMESPACE, token))


def verify_request_to_install_token(install: InstallDomainTokenRequest, public: OperatorPublicKey) -> None:
    """Verify the operator's signature on a request to install a domain token; raises SignatureError."""
    verify_sshsig(public, INSTALLATION_SIGNATURE_NAMESPACE, install.token, install.signature)
