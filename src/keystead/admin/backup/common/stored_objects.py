"""Where backups and the storage service depend on each other."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.admin.backup.common.sealed_stores import read_identity_store
from keystead.admin.common.finding import Finding, Severity
from keystead.backup.state import continuous_files, state_files
from keystead.core.backup.catalog import DAY_MS, DEFAULT_KEPT_DAYS
from keystead.core.identities.store import IdentityStore
from keystead.errors import OperatorError, Refusal
from keystead.host.data_directory import OBJECT_STORE_DIRECTORY, find_shared_services_directory
from keystead.host.service_names import STORAGE_SERVICE
from keystead.output.formatting import format_time
from keystead.output.result import Remark
from keystead.primitives import presence

_DOCS_PATH: Final = "docs/how-to/store-objects.md"
OWN_STORAGE_FINDING: Final = Finding(
    "backup-target-in-own-storage",
    Severity.PROBLEM,
    "the backup target is a bucket of this installation's own storage service, which nobody can read once the "
    "installation is lost",
    "set up backups to a directory on another disk, or to a bucket of another service",
)


def is_own_storage(data: Path, s3: state_files.S3Settings | None) -> bool:
    """Whether the installation itself serves a bucket. Its access key shows that behind any host name or proxy."""
    if s3 is None or (store := _try_to_read_identity_store(data)) is None:
        return False
    return any(key.id == s3.access_key_id for identity in store.identities for key in identity.keys)


def find_missing_objects(restored: Path, against: Path | None) -> list[Remark]:
    """Return a warning unless a restored installation is known to have had no storage service."""
    if against is not None and presence.is_dir(objects := against / OBJECT_STORE_DIRECTORY):
        return [Remark(f"stored objects are not in a backup: copy the directory {objects}; see {_DOCS_PATH}")]
    store = _try_to_read_identity_store(restored)
    has_own_service = any(presence.glob(restored, f"{STORAGE_SERVICE}/*"))
    if store is not None and not store.storage and not has_own_service:
        return []
    return [Remark(f"stored objects are not in a backup; see {_DOCS_PATH}")]


def find_target_problems(data: Path) -> Iterator[Finding]:
    """Yield a problem if a host backs up to its own storage service, as earlier versions allowed."""
    with suppress(OSError, OperatorError):  # the check of the automatic backups reports that
        settings = continuous_files.read_state_file(data, state_files.SETTINGS_FILE, state_files.BackupSettings)
        if settings is not None and is_own_storage(data, settings.s3):
            yield OWN_STORAGE_FINDING


def find_outdated_copies(data: Path, now: int) -> Iterator[Finding]:
    """Yield a note after the key of the buckets was replaced, by a command or by the removal of a host."""
    store = _try_to_read_identity_store(data)
    if store is None or not store.storage or not store.bucket_keys:
        return
    newest = store.bucket_keys[0]
    if newest.generation == 1 or now - newest.created_at > DEFAULT_KEPT_DAYS * DAY_MS:
        return
    replaced = format_time(newest.created_at)
    what = f"copies of the object store from before {replaced} open only with a backup from before that time"
    step = f"its buckets are resealed, so copy it again unless you have done that ({_DOCS_PATH})"
    if any(progress.generation < newest.generation for progress in store.storage):
        step = "wait a few minutes while the storage services reseal its buckets, and then copy it again"
    yield Finding("object-store-copies-outdated", Severity.NOTE, what, step)


def _try_to_read_identity_store(data: Path) -> IdentityStore | None:
    with suppress(OSError, OperatorError, Refusal):  # under systemd, a monitoring user may not read it
        return read_identity_store(find_shared_services_directory(data))
    return None
