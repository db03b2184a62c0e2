"""The files with which commands, the coordinator and the backup writer cooperate on full backups.

They are in a subdirectory of the coordinator's directory (``spec/encrypted-backups.md``, section 3).
"""

import re
from collections.abc import Iterable
from typing import Annotated, Final

import msgspec

from keystead.backup.state.origin import Origin
from keystead.backup.state.state_files import FullBackupRecord, RestoreStartingPoint
from keystead.core.backup.catalog import BackupEntry
from keystead.core.backup.comparison import Comparison, Directory
from keystead.core.failures import Failure, FailureCode, parse_failure

DIRECTORY: Final = "full-backups"
POLICY_FILE: Final = "policy"
CATALOG_FILE: Final = "catalog"
TARGET_REPORT_FILE: Final = "comparison"
REQUEST_SUFFIX: Final = ".request"
"""This and the following suffixes are appended to the ID of a backup."""
DATABASE_SUFFIX: Final = ".sqlite"
CIPHERTEXT_SUFFIX: Final = ".age"
REPORT_SUFFIX: Final = ".report"
CLOSED_KEYS_SUFFIX: Final = ".closed"

NAME_PREFIX: Final = "full-"
NAME_PATTERN: Final = re.compile(r"full-[0-9]{16}-[0-9]{6}\.age")
STREAM_ID_PATTERN: Final = re.compile(r"[0-9a-f]{32}")


class WriterRequest(msgspec.Struct, frozen=True):
    """Asks the backup writer to complete the copy of the database that is next to this file."""

    name: Annotated[str, msgspec.Meta(pattern=rf"^{NAME_PATTERN.pattern}\Z")]
    taken: int
    domain_digest: bytes
    """Identifies the domain's documents as they were before the database was copied."""
    start: RestoreStartingPoint


class WriterReport(msgspec.Struct, frozen=True):
    """The backup that the writer has left, or else the reason why there is none."""

    entry: BackupEntry | None = None
    record: FullBackupRecord | None = None
    failure: str = ""
    """Empty if the domain changed in the meantime, so that the backup must only be started again."""


class Catalog(msgspec.Struct, frozen=True):
    """The backups that one data directory has stored in one target, oldest first."""

    origin: Origin
    target: str
    """``BackupSettings.target_id`` in the file. Commands get the present path or URL in its place."""
    entries: tuple[BackupEntry, ...] = ()
    failure: str = ""
    """Why the last attempt to take or read a backup failed."""
    failed_order: str = ""
    """The order that was in force during that attempt."""
    retention_failure: str = ""
    """Why expired files could not be deleted, as in an append-only target."""
    uploads: tuple[BackupEntry, ...] = ()
    """The backups that were sent without a known result."""
    failure_code: str = ""
    retention_failure_code: str = ""

    @property
    def last_failure(self) -> Failure | None:
        """``failure`` with its code; None if the last attempt succeeded."""
        return parse_failure(self.failure, self.failure_code) if self.failure else None

    @property
    def is_deletion_refused(self) -> bool:
        """Whether the target refused to delete an expired file. A bucket with versioning deletes, but keeps a copy."""
        code = parse_failure(self.retention_failure, self.retention_failure_code).code
        return bool(self.retention_failure) and code is not FailureCode.BUCKET_VERSIONED

    def belongs_to(self, origin: Origin, target: str) -> bool:
        """Whether the catalog is for this data directory and target. A copy must not delete the original's files."""
        return self.origin.is_same_place(origin) and self.target == target


class TargetReport(msgspec.Struct, frozen=True):
    """The coordinator's last comparison of its records with the target."""

    target: str
    """As in ``Catalog``."""
    stream_id: str
    time: int
    directories: dict[str, Directory]
    listing_error: str
    comparison: Comparison


def select_backup_names(names: Iterable[str]) -> tuple[str, ...]:
    """Return those names in a stream's directory that are of full backups, oldest first."""
    return tuple(sorted(filter(NAME_PATTERN.fullmatch, names)))


def format_backup_name(segment_number: int, counter: int) -> str:
    """Return the name in the target of a backup that follows this segment."""
    return f"{NAME_PREFIX}{segment_number:016}-{counter:06}{CIPHERTEXT_SUFFIX}"
