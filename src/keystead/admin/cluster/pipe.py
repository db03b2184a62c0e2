"""Messages between a command on an operator's computer and its agent in a pod, over ``kubectl exec``."""

import io
import threading
from collections.abc import Callable
from typing import IO, Any, Final, cast

import msgspec

from keystead.errors import PeerUnavailable

AGENT_COMMAND: Final = "pod-agent"
CALL_TIMEOUT_SECONDS: Final = 120.0
_LENGTH_BYTES: Final = 4
_MAX_MESSAGE_BYTES: Final = 256 * 1024 * 1024


class PipeClosedError(PeerUnavailable):
    """The other end has ended, or has sent something unexpected."""


class Message(msgspec.Struct, frozen=True, tag=True):
    """A message, which carries the name of its class."""


class Pipe:
    """One end of a connection. Several threads may send. Methods raise PipeClosedError."""

    def __init__(self, source: IO[bytes], sink: IO[bytes], abort: Callable[[], None] | None = None) -> None:
        """``abort`` ends the other end. Without it, calls have no timeout."""
        self._abort = abort
        self._source = source
        self._sink = sink
        self._sending = threading.Lock()
        self.has_failed = False

    def send(self, message: object) -> None:
        """Send a message."""
        encoded = msgspec.msgpack.encode(message)
        try:
            with self._sending:
                self._sink.write(len(encoded).to_bytes(_LENGTH_BYTES) + encoded)
                self._sink.flush()
        except OSError, ValueError:
            self.has_failed = True
            raise PipeClosedError("the connection was closed") from None

    def receive[T](self, kind: type[T], max_bytes: int = _MAX_MESSAGE_BYTES) -> T:
        """Wait for a message of this type."""
        return cast("T", self.receive_any(kind, max_bytes))

    def receive_any(self, kinds: object, max_bytes: int = _MAX_MESSAGE_BYTES) -> Any:  # noqa: ANN401 - a union is no type
        """Wait for a message of one of the types in a union."""
        try:
            length = int.from_bytes(self._source.read(_LENGTH_BYTES))
            if length > max_bytes:
                self.has_failed = True
                raise PipeClosedError(f"the answer announces {length} bytes, but the limit is {max_bytes}")
            return msgspec.msgpack.decode(self._source.read(length), type=kinds)
        except OSError, ValueError, msgspec.DecodeError:
            self.has_failed = True
            raise PipeClosedError("no valid answer arrived") from None

    def call[T](self, request: object, kind: type[T], timeout_seconds: float = CALL_TIMEOUT_SECONDS) -> T:
        """Send a request, and return its response. For work of unknown length, use ``send`` and ``receive``."""
        timer = threading.Timer(timeout_seconds, self._abort or (lambda: None))
        timer.start()
        try:
            self.send(request)
            return self.receive(kind)
        finally:
            timer.cancel()


class Line(Message, frozen=True):
    """A line of output."""

    text: str
    is_message: bool


class LineWriter(io.StringIO):
    """A standard stream in a pod, whose lines appear on the operator's computer without the text ``hidden``."""

    def __init__(self, pipe: Pipe, hidden: str = "", *, is_message: bool) -> None:
        super().__init__()
        self._pipe = pipe
        self._hidden = hidden
        self._is_message = is_message
        self.unfinished = ""

    def write(self, text: str) -> int:
        """Send the lines that are complete."""
        *lines, self.unfinished = (self.unfinished + text).split("\n")
        for line in lines:
            self._pipe.send(Line(line.replace(self._hidden, ""), self._is_message))
        return len(text)
