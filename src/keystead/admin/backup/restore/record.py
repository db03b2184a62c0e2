"""What a restore leaves in its result, until the command that finishes it has succeeded."""

import hashlib
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from keystead.admin.backup.restore import contents
from keystead.backup.state.continuous_files import read_state_file, write_state_file
from keystead.backup.state.plan import BackupPlan
from keystead.backup.state.state_files import RESTORE_RECORD_FILE
from keystead.errors import RepositoryUnavailable
from keystead.host.data_directory import INSTALLATION_FILE, REGIONS_DIRECTORY, RUN_DIRECTORY, SQLITE_FILE
from keystead.host.service_names import COORDINATOR_SERVICE
from keystead.persistence.engines import sqlite
from keystead.primitives import presence


class RestoreRecord(msgspec.Struct, frozen=True):
    """It can have the credentials of a bucket."""

    lost_revocations: list[str] = []
    backups: dict[str, BackupPlan] = {}
    """By region, how to resume the backups under ``keystead up``."""
    recovery_keys: list[str] = []
    """The fingerprints of the original's. They are only named, and never become recipients."""


def read_record(data: Path) -> RestoreRecord | None:
    """Return the record of a restore that is not finished; raises OSError."""
    return read_state_file(data, RESTORE_RECORD_FILE, RestoreRecord)


def update_record(data: Path, **values: object) -> None:
    """Create or change the record; raises OSError."""
    write_state_file(data, RESTORE_RECORD_FILE, replace(read_record(data) or RestoreRecord(), **values))


def remove_record(data: Path) -> None:
    """Record that the restore is finished; raises OSError."""
    (data / COORDINATOR_SERVICE / RESTORE_RECORD_FILE).unlink(missing_ok=True)


def is_unused_result(data: Path) -> bool:
    """Return whether a directory was restored, and Keystead has never run on it."""
    with suppress(OSError):
        is_unused = presence.exists(data / INSTALLATION_FILE) and not presence.exists(data / RUN_DIRECTORY)
        return is_unused and read_record(data) is not None
    return False


def has_same_result(data: Path, restored: Path) -> bool:
    """Return whether a directory is an unused result with the keys, users and domain of a new one."""
    with suppress(OSError, RepositoryUnavailable):
        return is_unused_result(data) and _compute_fingerprint(data) == _compute_fingerprint(restored)
    return False


def _compute_fingerprint(restored: Path) -> str:
    digest = hashlib.sha256()
    for region in [restored, *sorted(presence.glob(restored, f"{REGIONS_DIRECTORY}/*"))]:
        settings = contents.read_installation_settings(region)
        digest.update((region / INSTALLATION_FILE).read_bytes())
        digest.update(msgspec.msgpack.encode([settings.domain_digests, settings.key_stores_digest]))
        digest.update(msgspec.msgpack.encode(sorted(settings.users.items())))
        if presence.exists(region / SQLITE_FILE):  # an adopted database is named in the installation's file
            with sqlite.open_read_only(region / SQLITE_FILE) as connection:
                for row in connection.execute("SELECT CAST(head_hash AS BLOB) FROM keys ORDER BY key_id"):
                    digest.update(*row)
    return digest.hexdigest()
