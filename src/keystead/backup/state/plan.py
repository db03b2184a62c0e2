"""The backup settings that all hosts of an installation share, apart from the recipients."""

import dataclasses
import re
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from keystead.backup.full import recovery_keys
from keystead.backup.state import continuous_files, state_files
from keystead.backup.state.state_files import S3Settings
from keystead.core.backup.catalog import DEFAULT_KEPT_BACKUPS, DEFAULT_KEPT_DAYS
from keystead.host.safe_paths import read_regular_file

_CERTIFICATE_PATTERN: Final = re.compile(rb"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----")


class BackupPlan(msgspec.Struct, frozen=True):
    """Where backups go, and how long they stay. It has the credentials of a bucket."""

    target: str
    s3: S3Settings | None = None
    ca_certificates: str | None = None
    """The content of the bucket's ``ca_bundle``, whose path means nothing on another host."""
    root_secrets: bool | None = None
    keep: int = DEFAULT_KEPT_BACKUPS
    keep_days: int = DEFAULT_KEPT_DAYS


def read_backup_plan(data: Path) -> BackupPlan | None:
    """Return the plan of a host's automatic backups; None if they are off. Raises OSError, OperatorError."""
    policy = continuous_files.read_policy(data)
    settings = continuous_files.read_state_file(data, state_files.SETTINGS_FILE, state_files.BackupSettings)
    if policy is None or settings is None:
        return None
    keys = recovery_keys.read_record(data)
    s3 = settings.s3
    certificates = read_bucket_certificates(s3)
    if s3 is not None and certificates is not None:
        s3 = dataclasses.replace(s3, ca_bundle=None)
    return BackupPlan(settings.target, s3, certificates, keys.root_secrets, policy.keep, policy.keep_days)


def read_bucket_certificates(s3: S3Settings | None) -> str | None:
    """Return the certificates in a bucket's ``ca_bundle``; None if there are none, or they cannot be read."""
    if s3 is None or s3.ca_bundle is None:
        return None
    with suppress(OSError):
        # A compromised coordinator can name any file here, so root passes on nothing but certificates.
        found = _CERTIFICATE_PATTERN.findall(read_regular_file(Path(s3.ca_bundle).resolve()))
        return "".join(f"{certificate.decode()}\n" for certificate in found) or None
    return None
