"""The conversation between the backup writer and the pod of a volume. The links between them are not trusted."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from typing import IO, Final, cast

import msgspec

from keystead.admin.backup.common.proof import ProofResult
from keystead.admin.cluster.pipe import Pipe
from keystead.core.domain.history_size import MAX_HISTORY_BYTES
from keystead.errors import FormatError
from keystead.primitives import sealing
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.randomness import SystemRandomness

_LABEL: Final = DomainSeparationLabel.BACKUP_CHANNEL
_GREETING_TIMEOUT_SECONDS: Final = 10
_TIMEOUT_SECONDS: Final = 300
_MAX_GREETING_BYTES: Final = 256
_MAX_MESSAGE_BYTES: Final = 2 * MAX_HISTORY_BYTES
"""A request has the domain's history. The pod's memory is the first limit, because operators can raise it."""


class PartRequest(msgspec.Struct, frozen=True):
    """Asks for a volume's part."""

    recipients: frozenset[str]
    """Only compared with the pin, so that every recipient of a backup can open all of it."""
    documents: dict[str, bytes]


class Part(msgspec.Struct, frozen=True):
    """A volume's encrypted files, and the result of their test."""

    result: ProofResult
    ciphertext: bytes = b""
    identity_store: bytes = b""
    """Encrypted, as in the database. It tells the coordinator when the store gets a key that the backup lacks."""


class Channel:
    """Sealed messages, each bound to its connection, direction and position. Raises PeerUnavailable, Refusal."""

    def __init__(self, pipe: Pipe, key: bytes, *, is_writer: bool) -> None:
        """Exchange challenges, and make sure that the other end has the key."""
        self._pipe = pipe
        self._key = key
        own = SystemRandomness().generate_bytes(sealing.NONCE_BYTES)
        pipe.send(own)
        other = pipe.receive(bytes, _MAX_GREETING_BYTES)
        self._sent = (msgspec.msgpack.encode((is_writer, own, other, number)) for number in count())
        self._received = (msgspec.msgpack.encode((not is_writer, other, own, number)) for number in count())
        self.send(b"")
        self.receive(bytes, _MAX_GREETING_BYTES)

    def send(self, message: object) -> None:
        """Send a message."""
        nonce = SystemRandomness().generate_bytes(sealing.NONCE_BYTES)
        self._pipe.send(
            nonce + sealing.seal(self._key, _LABEL, nonce, msgspec.msgpack.encode(message), next(self._sent))
        )

    def receive[T](self, kind: type[T], max_bytes: int = _MAX_MESSAGE_BYTES) -> T:
        """Wait for a message of this type."""
        sealed = self._pipe.receive(bytes, max_bytes)
        nonce, ciphertext = sealed[: sealing.NONCE_BYTES], sealed[sealing.NONCE_BYTES :]
        content = sealing.unseal(self._key, _LABEL, nonce, ciphertext, next(self._received))
        try:
            return msgspec.msgpack.decode(content, type=kind)
        except msgspec.DecodeError:
            raise FormatError("the other pod has another version of Keystead") from None


@contextmanager
def open_channel(connection: socket.socket, key: bytes, *, is_writer: bool) -> Iterator[Channel]:
    """Yield a channel over a connected socket; raises PeerUnavailable, Refusal, OSError."""
    connection.settimeout(_GREETING_TIMEOUT_SECONDS)
    with cast("IO[bytes]", connection.makefile("rwb")) as stream:
        channel = Channel(Pipe(stream, stream), key, is_writer=is_writer)
        connection.settimeout(_TIMEOUT_SECONDS)
        yield channel
