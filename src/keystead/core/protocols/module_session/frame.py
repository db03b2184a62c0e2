"""Frames: the encrypted messages between an operator and a module (``spec/module-session.md``, section 4).

A frame can be decrypted only once, in sequence, and at the receiving end of the connection that it was made for.

The header names the direction, the module, its incarnation (a random id of this run of the process), the connection and
sequence number, and is authenticated with the content. The key is derived from the session key and the header without
the sequence number, which serves as the nonce. Both ends contribute random bytes to the connection's id, so a replay
can never make a key and nonce repeat.
"""

from enum import IntEnum
from typing import Final

import msgspec

from keystead import errors
from keystead.core.ports import Buffer
from keystead.core.protocols.module_session.messages import FRAME_MESSAGE_TYPE, PROTOCOL_VERSION, Greeting
from keystead.identifiers import ModuleId
from keystead.primitives.frame_cipher import FrameCipher
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import derive_key_material
from keystead.primitives.secret import wipe

MAX_FRAMES_PER_CONNECTION: Final = 2**32
"""The limit for each direction, far below every limit of AES-GCM. After that, a new connection is needed."""
_FRAME_KEY_BYTES: Final = 32
_DIRECTION_OFFSET: Final = 2
_MODULE_ID_SLICE: Final = slice(3, 19)
_MODULE_RUN_ID_SLICE: Final = slice(19, 35)
_CONNECTION_ID_SLICE: Final = slice(35, 67)
_SEQUENCE_NUMBER_SLICE: Final = slice(67, 75)
FRAME_HEADER_BYTES: Final = 75
_ADDRESS_FIELD_ERRORS: Final = (
    (_MODULE_ID_SLICE, errors.WrongModule, "another module"),
    (_MODULE_RUN_ID_SLICE, errors.WrongIncarnation, "another start of this module"),
    (_CONNECTION_ID_SLICE, errors.WrongConnection, "another connection"),
)


class Direction(IntEnum):
    """Direction of a frame."""

    REQUEST = 1
    """To the module."""
    RESPONSE = 2
    """From the module."""


_KDF_LABEL_BY_DIRECTION: Final = {
    Direction.REQUEST: DomainSeparationLabel.FRAME_REQUEST,
    Direction.RESPONSE: DomainSeparationLabel.FRAME_RESPONSE,
}


class ConnectionIdentity(msgspec.Struct, frozen=True, kw_only=True):
    """The connection that frames belong to."""

    module: ModuleId
    incarnation: bytes
    connection: bytes
    """The module's 16 random bytes, then the operator's."""

    @classmethod
    def from_greeting(cls, greeting: Greeting, client_nonce: bytes) -> ConnectionIdentity:
        """Return the ids that identify a connection, from the module's first message and the client's nonce."""
        return cls(
            module=greeting.module,
            incarnation=greeting.incarnation,
            connection=greeting.connection_nonce + client_nonce,
        )

    def build_header(self, direction: Direction) -> bytes:
        """Return the fixed start of the header of this connection's messages in one direction.

        The caller appends each message's sequence number.
        """
        return (
            bytes((FRAME_MESSAGE_TYPE, PROTOCOL_VERSION, direction)) + self.module + self.incarnation + self.connection
        )

    def derive_cipher(self, session_key: Buffer, direction: Direction) -> FrameCipher:
        """Derive the cipher for one direction of the connection, and wipe the derived key."""
        key = bytearray(_FRAME_KEY_BYTES)
        try:
            derive_key_material(
                session_key, _KDF_LABEL_BY_DIRECTION[direction], self.module + self.incarnation + self.connection, key
            )
            return FrameCipher(key)
        finally:
            wipe(key)


class FrameSender:
    """Encrypts the frames of one direction."""

    def __init__(self, cipher: FrameCipher, header: bytes, first: int = 0) -> None:
        """Use the cipher and the header prefix of one direction, starting at the sequence number ``first``."""
        self._cipher = cipher
        self._header = header
        self._next_sequence = first

    def seal(self, content: Buffer) -> bytes:
        """Encrypt the content as the next frame; raises SessionExpired after MAX_FRAMES_PER_CONNECTION frames."""
        number = self._next_sequence
        if number >= MAX_FRAMES_PER_CONNECTION:
            raise errors.SessionExpired("the connection has reached its limit of frames")
        header = self._header + number.to_bytes(8, "big")
        self._next_sequence = number + 1
        return header + self._cipher.seal(number, header, content)


class FrameReceiver:
    """Decrypts the frames of one direction. A rejected frame does not change its state."""

    def __init__(self, cipher: FrameCipher, header: bytes) -> None:
        """Use the cipher and the header prefix of one direction."""
        self._cipher = cipher
        self._header = header
        self._next_sequence = 0

    def open(self, frame: Buffer) -> bytearray:
        """Decrypt the next frame and return its plaintext, which the caller must wipe.

        The checks run in this order:

        - FormatError if the header is malformed.
        - ReflectedFrame if the frame was made for the opposite direction.
        - WrongModule, WrongIncarnation or WrongConnection if it was made for another module, process or connection.
        - ReplayedFrame or ReorderedFrame if its sequence number is not the next one.
        - ForgedFrame if it fails authentication.
        """
        frame = memoryview(frame)
        header = self._header + self._next_sequence.to_bytes(8, "big")
        # Stops an attacker on the path (T1, T13) from replaying, reordering or reflecting a frame, or from moving it to
        # another module or connection (M8). The cipher authenticates the header that we expect.
        if frame[:FRAME_HEADER_BYTES] != header:
            raise self._diagnose_header(bytes(frame[:FRAME_HEADER_BYTES]), header)
        content = self._cipher.open(self._next_sequence, header, frame[FRAME_HEADER_BYTES:])
        self._next_sequence += 1
        return content

    def _diagnose_header(self, header: bytes, expected: bytes) -> Exception:
        """Return the error that explains an unexpected header. The checks follow the order of the specification."""
        if len(header) != FRAME_HEADER_BYTES or header[:_DIRECTION_OFFSET] != expected[:_DIRECTION_OFFSET]:
            return errors.FormatError("not a frame of this version")
        if header[_DIRECTION_OFFSET] != expected[_DIRECTION_OFFSET]:
            return self._diagnose_direction_byte(header[_DIRECTION_OFFSET])
        for part, error, description in _ADDRESS_FIELD_ERRORS:
            if header[part] != expected[part]:
                return error(f"the frame was made for {description}")
        if header[_SEQUENCE_NUMBER_SLICE] < expected[_SEQUENCE_NUMBER_SLICE]:
            return errors.ReplayedFrame("the frame's number was used before")
        return errors.ReorderedFrame("the frame's number is not the next")

    @staticmethod
    def _diagnose_direction_byte(direction: int) -> Exception:
        if direction in _KDF_LABEL_BY_DIRECTION:
            return errors.ReflectedFrame("the frame was made for the other direction")
        return errors.FormatError("not a direction of frames")


class FrameSenderAndReceiver(msgspec.Struct, frozen=True):
    """The sender and the receiver at one end of a connection."""

    sender: FrameSender
    receiver: FrameReceiver


def create_client_endpoint(session_key: Buffer, route: ConnectionIdentity) -> FrameSenderAndReceiver:
    """Set up encryption for the client's end of a connection. The client sends requests and receives responses."""
    return _create_endpoint(session_key, route, Direction.REQUEST, Direction.RESPONSE)


def create_server_endpoint(session_key: Buffer, route: ConnectionIdentity) -> FrameSenderAndReceiver:
    """Set up encryption for the security module's end of a connection.

    The module receives requests and sends responses.
    """
    return _create_endpoint(session_key, route, Direction.RESPONSE, Direction.REQUEST)


def _create_endpoint(
    session_key: Buffer, route: ConnectionIdentity, outward: Direction, inward: Direction
) -> FrameSenderAndReceiver:
    return FrameSenderAndReceiver(
        FrameSender(route.derive_cipher(session_key, outward), route.build_header(outward)),
        FrameReceiver(route.derive_cipher(session_key, inward), route.build_header(inward)),
    )
