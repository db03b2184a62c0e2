"""What a host knows about its recovery keys: their fingerprints, and the files in which they may have been left."""

from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead.backup.full import recovery_keys
from keystead.backup.state import continuous_files, state_files
from keystead.core.backup.notices import BackupChoices, OwnNotices
from keystead.errors import OperatorError
from keystead.primitives import age, presence

_USUAL_FILES: Final = ("recovery.key", "~/recovery.key")
"""Where the guides leave a key, also after a restore."""


def list_known_fingerprints(data: Path) -> set[str]:
    """Return the host's recipients, or the key with which it was restored; raises OSError, OperatorError."""
    choices = continuous_files.read_own_notices(data).choices
    keys = recovery_keys.read_record(data)
    return {*keys.fingerprints, *(() if choices is None else choices.recipients)}


def record_restoring_key(
    data: Path, identity: age.Identity, source: str, original: BackupChoices | None = None
) -> None:
    """Record in a restored directory that this recovery key has opened ``source``. It does not become a recipient.

    The other choices of the ``original`` host stay, so that ``backup setup`` continues them.
    """
    fingerprint = recovery_keys.compute_fingerprint(identity.recipient)
    choices = replace(original or BackupChoices(source), target=source, recipients=(fingerprint,))
    continuous_files.write_state_file(data, state_files.OWN_NOTICES_FILE, OwnNotices(choices=choices))


def add_key_file(keys: recovery_keys.WriterKeys, file: Path) -> recovery_keys.WriterKeys:
    """Return the settings with another place in which to look for a recovery key. Pipes are left out."""
    path = str(file.resolve())
    if path in keys.key_files or not presence.is_file(file) or not path.isprintable():
        return keys
    return replace(keys, key_files=(*keys.key_files, path))


def remember_key_file(data: Path, file: Path) -> None:
    """Have a host with automatic backups look in one more place for a recovery key that was left on it."""
    with suppress(OSError, OperatorError):  # a drill also works on a full or read-only disk
        keys = recovery_keys.read_record(data)
        if keys.recipients and (changed := add_key_file(keys, file)) != keys:
            recovery_keys.write_writer_keys(data, changed)


def find_keys_on_host(data: Path) -> list[Path]:
    """Return the files that still hold a recovery key of this host; none if this user may not read its settings."""
    try:
        recorded = recovery_keys.read_record(data).key_files
        known = list_known_fingerprints(data)
    except OSError, OperatorError:
        return []
    found = set()
    for name in (*recorded, *_USUAL_FILES) if known else ():
        with suppress(OSError, OperatorError, RuntimeError):  # RuntimeError: the user has no home directory
            file = Path(name).expanduser().resolve()
            if presence.is_file(file):
                fingerprint = recovery_keys.compute_fingerprint(recovery_keys.read_recovery_key(file).recipient)
                # A key that is no longer a recipient still opens the earlier backups.
                if name in recorded or fingerprint in known:
                    found.add(file)
    return sorted(found)
