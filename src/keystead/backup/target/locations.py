"""Opens a backup target by its path or URL."""

from pathlib import Path
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from keystead.backup.state.state_files import BackupSettings, S3Settings
from keystead.backup.target.targets import BackupTarget, DirectoryTarget, SegmentStore
from keystead.core.backup.segments import derive_stream_id
from keystead.errors import PeerUnavailable, UsageError

if TYPE_CHECKING:
    from keystead.backup.target.s3 import BucketTarget

CONTINUOUS_BACKUP_DOCS_PATH: Final = "docs/reference/backups.md#to-an-s3-bucket"
_DEFAULT_MAX_S3_ATTEMPTS: Final = 2
"""Few, so that a failure is reported soon. The coordinator tries again in its next round."""


def open_segment_store(
    target: str, s3: S3Settings | None, stream_key: bytes, max_s3_attempts: int = _DEFAULT_MAX_S3_ATTEMPTS
) -> SegmentStore:
    """Return the store for a continuous backup's encrypted files (segments), in a directory or an S3 bucket.

    Does not connect yet. Raises OperatorError.
    """
    return SegmentStore(open_target(target, s3, derive_stream_id(stream_key), max_s3_attempts), stream_key)


def open_stream(settings: BackupSettings, stream_id: str) -> BackupTarget:
    """Return one stream's directory in the target of these settings; raises OperatorError."""
    return open_target(settings.target, settings.s3, stream_id)


def open_target(
    target: str, s3: S3Settings | None, stream_id: str, max_s3_attempts: int = _DEFAULT_MAX_S3_ATTEMPTS
) -> BackupTarget:
    """Return one stream's directory in a target, or the target itself if the ID is empty; raises OperatorError."""
    if "://" not in target:
        if s3 is not None:
            raise UsageError(
                f"--s3-settings does not apply to {target}, which is a directory",
                "omit --s3-settings, or specify s3://BUCKET/PREFIX",
            )
        return DirectoryTarget(Path(target) / stream_id)
    return open_bucket(target, s3, stream_id, max_s3_attempts)


def open_bucket(
    target: str, s3: S3Settings | None, stream_id: str, max_s3_attempts: int = _DEFAULT_MAX_S3_ATTEMPTS
) -> BucketTarget:
    """Like ``open_target``, for a URL. Directories in the same bucket share a client and its connections."""
    try:
        url = urlsplit(target)
    except ValueError:
        url = urlsplit("")
    if url.scheme != "s3" or not url.netloc or url.query or url.fragment or "@" in url.netloc:
        # The URL may contain a password, so it is not repeated.
        raise UsageError(
            "the backup target is neither a directory nor an S3 bucket", "specify a path, or s3://BUCKET/PREFIX"
        )
    if s3 is None:
        raise UsageError(
            f"{target} needs credentials", f"specify a file with --s3-settings; see {CONTINUOUS_BACKUP_DOCS_PATH}"
        )
    from keystead.backup.target.s3 import BucketTarget  # noqa: PLC0415 - boto3 is slow to import

    try:
        prefix = "".join(f"{part}/" for part in (url.path.strip("/"), stream_id) if part)
        return BucketTarget(url.netloc, prefix, s3, max_s3_attempts)
    except PeerUnavailable as error:
        raise UsageError(f"cannot use {target}: {error}", "correct the file given with --s3-settings") from None
