"""Recovery keys, which stay with operators, and the one record in which a host lists them as recipients."""

import os
import re
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import msgspec

from keystead.core.backup.catalog import BackupPolicy
from keystead.core.backup.notices import BackupChoices
from keystead.core.key_text import find_age_identities
from keystead.errors import ForbiddenError, FormatError, NotFoundError, OperatorError, UsageError
from keystead.host.arguments import parse_time
from keystead.host.output_file import create_output_file
from keystead.host.safe_paths import read_regular_file
from keystead.host.service_user import act_as_owner
from keystead.host.small_files import read_small_file
from keystead.host.system import HostClock, HostDisk
from keystead.host.terminal import print_message
from keystead.primitives import age, presence
from keystead.primitives.digest import hash_with_label, sha256
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.sealing import SALT_BYTES, derive_key_material

MAX_RECIPIENTS: Final = 16
WRITER_DIRECTORY: Final = Path("backup-writer")
"""In the data directory. It is left out of backups, so that a finder of one cannot forge others."""
KEYS_FILE: Final = WRITER_DIRECTORY / "keys"
_OLD_CHANGE_FILE: Final = WRITER_DIRECTORY / "unfinished-change"
"""Where version 0.12 keeps ``WriterKeys.unfinished``. Ends with 0.14."""
_FINGERPRINT_BYTES: Final = 8
_TAG_KEY_BYTES: Final = 32
_CREATION_COMMENT_PATTERN: Final = re.compile(rb"# created: ([!-~]+)")
"""As ``age-keygen`` writes it."""


@dataclass(frozen=True)
class Recipient:
    """The keys with which a host writes backups for one recovery key. They open no backup."""

    public_key: str
    salt: bytes
    tag_key: bytes = field(repr=False)
    added: int
    created: int = 0
    """When the recovery key was created, if its file says so. A restored host adds the same key again."""

    @property
    def fingerprint(self) -> str:
        """The short name of the recovery key."""
        return compute_fingerprint(self.public_key)


class UnfinishedChange(msgspec.Struct, frozen=True):
    """A command that has begun to change the backups, and has not yet told the operator which keys to keep."""

    former: BackupChoices
    """The settings that the operator knows of."""
    command: Sequence[str]


class WriterKeys(msgspec.Struct, frozen=True):
    """The record of who may open new backups. Every other list of recipients is derived from it."""

    recipients: tuple[Recipient, ...] = ()
    root_secrets: bool | None = None
    """Whether backups have root secrets; None to include them unless the domain has a recovery member."""
    key_files: tuple[str, ...] = ()
    """The files from which the recipients were read, so that status can say if one is still there."""
    unfinished: UnfinishedChange | None = None

    @property
    def fingerprints(self) -> tuple[str, ...]:
        """The fingerprint of each recipient."""
        return tuple(recipient.fingerprint for recipient in self.recipients)

    @property
    def dates(self) -> dict[str, int]:
        """When each recipient was created, by fingerprint; 0 if that is not known."""
        return {recipient.fingerprint: recipient.created for recipient in self.recipients}

    @property
    def digest(self) -> str:
        """A value that changes with the settings that affect a backup."""
        recipients = [asdict(recipient) for recipient in self.recipients]
        for recipient in recipients:
            del recipient["created"]  # version 0.10 must compute the same value
        return sha256(msgspec.json.encode({"recipients": recipients, "root_secrets": self.root_secrets})).hex()

    def derive_policy(self, policy: BackupPolicy) -> BackupPolicy:
        """Return a policy with the copy for the coordinator, which must not read the tag keys or write the record."""
        drilled = policy.drilled if set(policy.recipients) <= set(self.fingerprints) else ()
        return msgspec.structs.replace(policy, keys_digest=self.digest, recipients=self.fingerprints, drilled=drilled)


def compute_fingerprint(public_key: str) -> str:
    """Return the short name of an age recipient."""
    return hash_with_label(DomainSeparationLabel.BACKUP_RECIPIENT, public_key.encode())[:_FINGERPRINT_BYTES].hex()


def derive_tag_key(identity: age.Identity, salt: bytes) -> bytes:
    """Return the key with which one host shows the holder of a recovery key that it wrote a backup."""
    key = bytearray(_TAG_KEY_BYTES)
    derive_key_material(identity.seed, DomainSeparationLabel.BACKUP_TAG, salt, key)
    return bytes(key)


def add_recipient(keys: WriterKeys, identity: age.Identity) -> WriterKeys:
    """Return the settings with this recovery key among the recipients; raises ForbiddenError if there are too many."""
    if compute_fingerprint(identity.recipient) in keys.fingerprints:
        return keys
    if len(keys.recipients) >= MAX_RECIPIENTS:
        raise ForbiddenError(f"backups already have {MAX_RECIPIENTS} recipients", "remove or replace one of them")
    salt = SystemRandomness().generate_bytes(SALT_BYTES)
    recipient = Recipient(identity.recipient, salt, derive_tag_key(identity, salt), HostClock().now(), identity.created)
    return msgspec.structs.replace(keys, recipients=(*keys.recipients, recipient))


def read_recovery_key(path: Path) -> age.Identity:
    """Return the key in an age identity file, which may be a pipe; raises OperatorError."""
    try:
        content = read_small_file(path)
    except OSError as error:
        raise NotFoundError(
            f"cannot read the recovery key {path}: {error.strerror}", "check the path after --recovery-key"
        ) from None
    lines = find_age_identities(content)
    if len(lines) > 1:
        raise ForbiddenError(f"{path} has {len(lines)} recovery keys", "save each key in a file of its own")
    try:
        return age.Identity.parse("".join(lines), _parse_creation_time(content))
    except FormatError:
        raise ForbiddenError(
            f"{path} exists, but is not a recovery key, or is damaged",
            "use another copy of the recovery key, which is a file with one line that begins with AGE-SECRET-KEY-PQ-1",
        ) from None


def _parse_creation_time(content: bytes) -> int:
    if comment := _CREATION_COMMENT_PATTERN.search(content):
        with suppress(UsageError):
            return parse_time(comment[1].decode())
    return 0


def load_or_create_recovery_key(path: Path) -> age.Identity:
    """Return the first recovery key of a new domain, and create its file if there is none; raises OperatorError."""
    identity = read_or_generate_recovery_key(path)
    keep_recovery_key(path, identity, is_new=not os.path.lexists(path))
    return identity


def read_or_generate_recovery_key(path: Path, *backed_up_directories: Path) -> age.Identity:
    """Return the recovery key in a file, or a new one if there is no file; raises OperatorError.

    The file must be outside ``backed_up_directories``.
    """
    for directory in backed_up_directories:
        if path.resolve().is_relative_to(directory.resolve()):
            raise UsageError(
                f"the recovery key must not be in {directory}, where it would be stored with the backups",
                "choose a file elsewhere with --recovery-key",
            )
    if os.path.lexists(path):
        return read_recovery_key(path)
    return age.Identity(SystemRandomness().generate_bytes(age.SEED_BYTES), HostClock().now())


def keep_recovery_key(path: Path, identity: age.Identity, *, is_new: bool) -> None:
    """Say which recovery key a command uses, and write the file of a new one; raises OperatorError."""
    fingerprint = compute_fingerprint(identity.recipient)
    if not is_new:
        print_message(f"using the existing recovery key {fingerprint} in {path}")
        return
    created = datetime.fromtimestamp(identity.created / 1000, UTC).isoformat(timespec="milliseconds")
    text = f"# Keystead recovery key {fingerprint}\n# created: {created}\n"
    text += f"# public key: {identity.recipient}\n{identity.format()}\n"
    write_secret_file(path, text.encode())
    print_message(f"created the recovery key {fingerprint} in {path}")


def write_secret_file(path: Path, content: bytes) -> None:
    """Durably write a new file that only this user can read; raises OperatorError if the name is taken."""
    with create_output_file(path, overwrite=False, advice="choose another file") as file:
        file.write(content)


def read_writer_keys(path: Path) -> WriterKeys:
    """Return the writer's settings, which are empty if the file is missing; raises OperatorError, OSError."""
    try:
        return msgspec.json.decode(read_regular_file(path, is_small=True), type=WriterKeys)
    except FileNotFoundError:
        return WriterKeys()
    except msgspec.DecodeError:
        raise OperatorError(f"{path} is damaged", "delete the file, and set up backups again") from None


def read_record(data: Path) -> WriterKeys:
    """Return the record of a data directory, which is empty before the first setup; raises OperatorError, OSError."""
    keys = read_writer_keys(data / KEYS_FILE)
    with suppress(FileNotFoundError, msgspec.DecodeError):
        unfinished = msgspec.json.decode(read_regular_file(data / _OLD_CHANGE_FILE), type=UnfinishedChange)
        return msgspec.structs.replace(keys, unfinished=unfinished)
    return keys


def write_writer_keys(data: Path, keys: WriterKeys) -> None:
    """Replace the record of a data directory; raises OSError."""
    # Under 'keystead up', the writer runs as the directory's owner. In a pod, this call creates the directory.
    with act_as_owner(data) if presence.exists(data) else nullcontext():
        disk = HostDisk(data / WRITER_DIRECTORY)
        disk.write(KEYS_FILE.name, msgspec.json.encode(keys))
        if presence.exists(data / _OLD_CHANGE_FILE):
            disk.unlink(_OLD_CHANGE_FILE.name)
