"""Tells operators about buckets that overwrite files, keep deleted ones, or hide backups behind delete markers."""

import shlex
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from keystead.backup.state.full_files import CIPHERTEXT_SUFFIX
from keystead.backup.state.state_files import S3Settings
from keystead.backup.target.full_store import VERSIONING_REASON
from keystead.backup.target.locations import open_bucket
from keystead.errors import PeerUnavailable

_PROBE_FILE: Final = "probe"
_MARKERS_QUERY: Final = "{Objects: DeleteMarkers[:1000].{Key: Key, VersionId: VersionId}}"
"""DeleteObjects accepts 1,000 objects."""


def probe_bucket(target: str, s3: S3Settings, stream_id: str) -> Iterator[str]:
    """Write a test object, and yield a warning for each weakness of the store. None of them prevents backups."""
    directory = open_bucket(target, s3, stream_id)
    try:
        if directory.probe_overwriting(_PROBE_FILE):
            yield (
                f"{target} does not enforce If-None-Match, so a clone of this host that writes at the same moment "
                "can overwrite its backups: give each clone a new machine ID before it starts"
            )
        if directory.keeps_deleted_versions(_PROBE_FILE):
            yield describe_retention_failure(VERSIONING_REASON)
    except PeerUnavailable as error:
        yield f"cannot test whether {target} overwrites files or keeps deleted ones: {error}"
    with suppress(PeerUnavailable):  # the permission to delete is optional
        directory.remove(_PROBE_FILE)


def describe_retention_failure(reason: str) -> str:
    """Return the warning about a target from which Keystead cannot delete backups."""
    return (
        "expired backups stay in the target, and keep shredded keys recoverable until its own rules delete them: "
        f"{reason}"
    )


def suggest_removing_delete_markers(target: str, s3: S3Settings | None, prefix: str = "") -> str | None:
    """Return how to get back the deleted backups of a versioned bucket; None if it hides none under ``prefix``."""
    if s3 is None:
        return None
    directory = open_bucket(target, s3, "")
    try:
        hidden = directory.list_hidden_names()
        if not any(name.startswith(prefix) and name.endswith(CIPHERTEXT_SUFFIX) for name in hidden):
            return None
        finding = "delete markers hide backups in this bucket"
    except PeerUnavailable:  # the permission to list versions is optional
        finding = "check the URL. If the bucket has versioning, delete markers may hide the backups"
    options = ["--bucket", directory.bucket.name, "--region", s3.region, "--output", "json"]
    if s3.endpoint is not None:
        options += ["--endpoint-url", s3.endpoint]
    if s3.ca_bundle is not None:
        options += ["--ca-bundle", s3.ca_bundle]
    listing = ["list-object-versions", *options, "--prefix", directory.prefix, "--query", _MARKERS_QUERY]
    deletion = ["delete-objects", *options, "--delete", "file:///dev/stdin"]
    return (
        f"{finding}. To get back all deleted files, including expired backups, repeat this as the bucket's "
        f"administrator until it fails for lack of objects: "
        f"aws s3api {shlex.join(listing)} | aws s3api {shlex.join(deletion)}"
    )
