"""The Secret of the backup writer, and the *pin* with which each volume decides who may read its backups."""

import dataclasses
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.backup.full.recovery_keys import WriterKeys
from keystead.backup.state.state_files import StreamKey, decode_state_file, generate_stream_key
from keystead.core.backup.segments import derive_stream_id
from keystead.errors import FormatError
from keystead.host.config import pods
from keystead.host.safe_paths import read_regular_file
from keystead.host.system import HostDisk
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import derive_key_material

UNFINISHED_CHANGE: Final = "a change of the recovery keys is unfinished: keep all of them, and repeat that command"
SECRET_NAME: Final = "keystead-backup-writer"  # noqa: S105 - not a secret
SECRET_FILE: Final = "keys"  # noqa: S105 - not a secret
PIN_FILE: Final = "backup-recipients"
VOLUME_DIRECTORY: Final = Path("volumes/state")
"""Below the root of a ``backup`` container."""
_CHANNEL_KEY_BYTES: Final = 32


@dataclass(frozen=True)
class Pin:
    """Only first files and ``kubectl exec`` write this, which both have access to the volume's secrets anyway."""

    recipients: frozenset[str]
    root_secrets: bool | None
    channel_key: bytes = field(repr=False)


@dataclass(frozen=True)
class WriterSecret:
    """All that the writer needs to continue the backups on an empty volume. It opens no full backup."""

    keys: WriterKeys = field(default_factory=WriterKeys)
    stream_key: StreamKey = field(repr=False, default_factory=generate_stream_key)
    channel_key: StreamKey = field(repr=False, default_factory=generate_stream_key)
    predecessors: dict[str, int] = field(default_factory=dict)
    """The streams of the installation from which this one was restored."""
    former_streams: tuple[str, ...] = ()
    is_changing: bool = False
    """Whether a command has begun to pin other keys, and has not yet taken a backup for them."""

    @property
    def public_keys(self) -> WriterKeys:
        """The settings without the tag keys, which the coordinator must not have."""
        recipients = [dataclasses.replace(recipient, tag_key=b"") for recipient in self.keys.recipients]
        return replace(self.keys, recipients=tuple(recipients))

    def build_pin(self, service: str) -> Pin:
        """Return the pin for a service's volume. Its key does not let that service answer for a module."""
        key = bytearray(_CHANNEL_KEY_BYTES)
        name = pods.get_canonical_service_name(service).encode()
        derive_key_material(self.channel_key, DomainSeparationLabel.BACKUP_CHANNEL_KEY, name, key)
        return Pin(frozenset(entry.public_key for entry in self.keys.recipients), self.keys.root_secrets, bytes(key))

    def replace_keys(self, keys: WriterKeys) -> WriterSecret:
        """Return the Secret for other recipients. A removed one knows the stream's key, so a new stream begins."""
        if set(self.keys.fingerprints) <= set(keys.fingerprints):
            return dataclasses.replace(self, keys=keys)
        former = (*self.former_streams, derive_stream_id(self.stream_key))
        return dataclasses.replace(self, keys=keys, stream_key=generate_stream_key(), former_streams=former)


def select_pinned_keys(keys: WriterKeys, pins: Sequence[Pin]) -> WriterKeys:
    """Return the keys that the modules' pins confirm. A mere editor of Secrets must not become a recipient."""
    if not pins:
        return WriterKeys()
    recipients = [entry for entry in keys.recipients if all(entry.public_key in pin.recipients for pin in pins)]
    strictest = min((pin.root_secrets for pin in pins), key=[False, None, True].index)
    return WriterKeys(tuple(recipients), strictest)


def read_pin(volume: Path) -> Pin | None:
    """Return a volume's pin; None if it is missing or damaged."""
    try:
        return decode_state_file(PIN_FILE, read_regular_file(volume / PIN_FILE), Pin)
    except FileNotFoundError, FormatError:
        return None


def write_pin(volume: Path, pin: Pin) -> None:
    """Replace a volume's pin; raises OSError."""
    HostDisk(volume).write(PIN_FILE, msgspec.json.encode(pin))
