"""The JSON files in the coordinator's directory that configure a continuous backup and record its progress."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated, Final, TypeAlias

import msgspec

from keystead.backup.state.origin import Origin
from keystead.core.backup.notices import Notice, Place, derive_notice_key
from keystead.core.backup.segments import BACKUP_ENCRYPTION_KEY_BYTES, SegmentChain, SegmentReference, derive_stream_id
from keystead.core.domain.state import DomainState
from keystead.core.journal import Checkpoint
from keystead.errors import FormatError
from keystead.host.backup_health import BACKUP_HEALTH_FILE
from keystead.host.newer_users import FIRST_ROUND_FILE, NEWER_USERS_NAME
from keystead.persistence.stores.sealed_file import parse_header
from keystead.primitives.randomness import SystemRandomness

StreamKey: TypeAlias = Annotated[
    bytes, msgspec.Meta(min_length=BACKUP_ENCRYPTION_KEY_BYTES, max_length=BACKUP_ENCRYPTION_KEY_BYTES)
]

SETTINGS_FILE: Final = "continuous-backup.settings"
PROGRESS_FILE: Final = "continuous-backup.progress"
LAST_FULL_BACKUP_FILE: Final = "continuous-backup.last-full"
FAILURE_FILE: Final = "continuous-backup.failure"
UPLOAD_REQUEST_FILE: Final = "continuous-backup.flush"
READ_BACK_REQUEST_FILE: Final = "read-back"
REPLAY_START_POSITION_FILE: Final = "continuous-backup.start"
OWN_NOTICES_FILE: Final = "continuous-backup.notices"
NEWER_NOTICE_FILE: Final = "continuous-backup.newer"
NEWER_USERS_TIME_FILE: Final = "continuous-backup.newer-users"
CA_BUNDLE_FILE: Final = "continuous-backup.ca-bundle"
PREDECESSORS_FILE: Final = "continuous-backup.predecessors"
DRILLS_FILE: Final = "drills"
FAILED_DRILL_FILE: Final = "failed-drill"
NOTICE_FILES: Final = frozenset({OWN_NOTICES_FILE, NEWER_NOTICE_FILE})
RESTORE_RECORD_FILE: Final = "restore.json"
HOST_ONLY_FILES: Final = NOTICE_FILES | {
    RESTORE_RECORD_FILE,
    NEWER_USERS_NAME,
    NEWER_USERS_TIME_FILE,
    FIRST_ROUND_FILE,
    BACKUP_HEALTH_FILE,
    SETTINGS_FILE,
    PROGRESS_FILE,
    LAST_FULL_BACKUP_FILE,
    FAILURE_FILE,
    UPLOAD_REQUEST_FILE,
    READ_BACK_REQUEST_FILE,
    DRILLS_FILE,
    FAILED_DRILL_FILE,
}
"""Left out of full backups, so that a restored copy never writes to the target of the original."""


@dataclass(frozen=True)
class S3Settings:
    """The endpoint and credentials of an S3 bucket."""

    access_key_id: str
    secret_access_key: str = field(repr=False)
    region: str
    endpoint: str | None = None
    """None for Amazon S3."""
    ca_bundle: str | None = None
    """PEM file with the CA certificates for the endpoint; None for the default trust store."""


@dataclass(frozen=True)
class BackupSettings:
    """The backup target to which a host uploads its changes, and the key that encrypts them."""

    stream_key: StreamKey = field(repr=False)
    target: str
    """An absolute path, or ``s3://BUCKET/PREFIX``."""
    s3: S3Settings | None
    written: int
    """When the command wrote these settings, in milliseconds since the Unix epoch."""
    register_copies: str | None = None
    """Directory to which services copy the identity store and key store registry; None to read the originals.

    Each service has its own subdirectory there.
    """
    origin: Origin | None = None
    """The only data directory that may use these settings; None in the settings of version 0.4."""
    target_alias: str = ""
    """Set if another store had this path or URL before, or if this store had another one."""

    @property
    def target_id(self) -> str:
        """The name of the target in this host's records."""
        return self.target_alias or self.target

    @property
    def place(self) -> Place:
        """The host's directory in the target."""
        return Place(self.target_id, derive_stream_id(self.stream_key), derive_notice_key(self.stream_key))

    def has_target(self, name: str) -> bool:
        """Whether an operator's path or URL names this target."""
        return self.target.rstrip("/") in {name.rstrip("/"), str(Path(name).resolve())}


class BackupProgress(msgspec.Struct, frozen=True):
    """The last backup segment that was successfully uploaded to the target."""

    stream_id: str
    segment: SegmentReference
    complete_at: int
    """When the target was last up to date."""
    settings_written: int
    """The timestamp of the settings in use. The command that wrote them waits until it appears here."""
    generations: dict[str, int] = {}
    """The version counter of the identity store and of the key store registry, as of that segment."""
    origin: Origin | None = None
    """The data directory that uploaded that segment."""
    checkpoint: Checkpoint | None = None
    """Where that segment's journal ends; None if that is not known, or if its chain follows a rollback."""


class NewerNotice(msgspec.Struct, frozen=True):
    """A notice that has shown this host to be behind, and the stream in which it was found."""

    stream_id: str
    notice: Notice


class NewerUsersTime(msgspec.Struct, frozen=True):
    """Up to which time a restore gives a reverted host the users that it has forgotten."""

    time: int


class BackupFailure(msgspec.Struct, frozen=True):
    """Why the coordinator's last attempt to update the target failed."""

    settings_digest: bytes
    """SHA-256 of the settings file that it used."""
    reason: str
    code: str = ""


@dataclass(frozen=True)
class RestoreStartingPoint:
    """The key and position that a restore needs to read the changes after a full backup."""

    stream_key: StreamKey = field(repr=False)
    segment: SegmentReference
    """The full backup has everything that is in this segment and in those before it."""


class FullBackupRecord(msgspec.Struct, frozen=True):
    """The journal position and the keys that the last full backup of this host depends on."""

    stream_id: str
    taken: int
    checkpoint: Checkpoint
    domain_parts: frozenset[str]
    register_keys: dict[str, bytes]
    segment_number: int | None = None
    """A restore needs the segments after this one; None in the records of version 0.4."""
    domain_version: int | None = None
    """None in the records of version 0.11 and earlier, which ignore this field."""

    def is_older_than(self, chain: SegmentChain) -> bool:
        """Whether the full backup began before this chain did."""
        if self.segment_number is None:
            return self.taken < chain.time
        return self.segment_number < chain.first_number

    def are_encryption_keys_up_to_date(self, state: DomainState, registers: Mapping[str, bytes]) -> bool:
        """Whether the keys in the full backup are still current, so that no new full backup is needed for them.

        They are outdated if a domain key, module or operator has since been removed from the domain, if a member has
        replaced its sealing key, or if the identity store or the key store registry is now encrypted under a key that
        the backup lacks.
        """
        if self.domain_version is not None and any(holder.until > self.domain_version for holder in state.holders):
            return False
        has_register_keys = get_key_ids_of_encrypted_files(registers).items() <= self.register_keys.items()
        return has_register_keys and self.domain_parts <= list_ids_in_domain_state(state)


def generate_stream_key() -> bytes:
    """Return the key of a new stream."""
    key = bytearray(BACKUP_ENCRYPTION_KEY_BYTES)
    SystemRandomness().fill(key)
    return bytes(key)


def find_foreign_origin(settings: BackupSettings, progress: BackupProgress | None, here: Origin) -> Origin | None:
    """Return the data directory that these files were copied from; None if they belong ``here``."""
    origin = settings.origin
    if origin is None and progress is not None:
        origin = progress.origin
    return None if origin is None or origin.is_same_place(here) else origin


def list_ids_in_domain_state(state: DomainState) -> frozenset[str]:
    """Return the IDs of the domain's keys, modules and operators.

    A full backup becomes outdated as soon as any of these is removed from the domain.
    """
    domain_keys = {key.id.hex() for key in state.domain_keys}
    modules = {member.id.hex() for member in state.members}
    return frozenset(domain_keys | modules | {operator.id.hex() for operator in state.operators})


def get_key_ids_of_encrypted_files(registers: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return the ID of the key that encrypts each of these stores, by store name; raises FormatError."""
    return {name: parse_header(sealed).key_id for name, sealed in registers.items()}


def decode_state_file[T](name: str, content: bytes, kind: type[T]) -> T:
    """Decode a JSON state file of the continuous backup; raises FormatError, without quoting the content."""
    try:
        return msgspec.json.decode(content, type=kind)
    except msgspec.DecodeError:
        raise FormatError(f"the file {name} is damaged") from None
