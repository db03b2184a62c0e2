"""An ssh-agent on a real Unix socket with scripted responses, and a FIDO device behind one.

The device signs as OpenSSH's PROTOCOL.u2f specifies, so the real ``ssh-keygen`` accepts the agent.
"""

import hashlib
import socket
import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Thread
from typing import Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from keystead.primitives.openssh import FIDO_KEY_TYPE, OperatorPublicKey, SshReader, encode_ssh_string

REQUEST_IDENTITIES: Final = 0x0B
IDENTITIES_ANSWER: Final = b"\x0c"
SIGN_REQUEST: Final = 0x0D
SIGN_RESPONSE: Final = b"\x0e"
FAILURE: Final = encode_ssh_string(b"\x05")
USER_PRESENT: Final = 0x01

AgentResponder = Callable[[bytes], bytes]
"""Maps a request to the response, including its length prefix."""


class FakeAgent:
    """An agent that serves one connection after another."""

    def __init__(self, path: Path, answers: AgentResponder) -> None:
        """Listen at an unused path."""
        self._listener = socket.socket(socket.AF_UNIX)
        self._listener.bind(str(path))
        self._listener.listen()
        self._respond = answers
        self._thread = Thread(target=self._serve, daemon=True)
        self._thread.start()

    def _serve(self) -> None:
        while True:
            try:
                connection = self._listener.accept()[0]
            except OSError:  # closed
                return
            with suppress(OSError):  # the client disconnected mid-request
                self._serve_connection(connection)

    def _serve_connection(self, connection: socket.socket) -> None:
        with connection, connection.makefile("rb") as stream:
            while length := stream.read(4):
                connection.sendall(self._respond(stream.read(struct.unpack(">I", length)[0])))

    def close(self) -> None:
        """Stop listening."""
        with suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self._thread.join()


class FidoDevice:
    """A security key with one Ed25519 key, and the agent messages to use it."""

    def __init__(self, seed: int, application: str = "ssh:") -> None:
        """Create the key for an application."""
        self._key = Ed25519PrivateKey.from_private_bytes(hashlib.sha256(b"device %d" % seed).digest())
        self.application = application
        self.flags = USER_PRESENT
        """The device's user presence flags; 0 means that no user is present."""
        self.counter = 0
        raw = self._key.public_key().public_bytes_raw()
        self.public = OperatorPublicKey(kind=FIDO_KEY_TYPE, ed25519=raw, application=application)

    def answer(self, request: bytes) -> bytes:
        """Respond to an agent request as an ssh-agent with only this key."""
        if request[0] == REQUEST_IDENTITIES:
            return encode_ssh_string(
                IDENTITIES_ANSWER
                + struct.pack(">I", 1)
                + encode_ssh_string(self.public.to_wire())
                + encode_ssh_string(b"device")
            )
        reader = SshReader(request[1:])
        if request[0] != SIGN_REQUEST or reader.read_string() != self.public.to_wire():
            return FAILURE
        return encode_ssh_string(SIGN_RESPONSE + encode_ssh_string(self.make_signature(reader.read_string())))

    def make_signature(self, message: bytes) -> bytes:
        """Return the encoded signature over a message (PROTOCOL.u2f, "SSH U2F signatures")."""
        self.counter += 1
        trailer = bytes((self.flags,)) + struct.pack(">I", self.counter)
        application = hashlib.sha256(self.application.encode()).digest()
        raw = self._key.sign(application + trailer + hashlib.sha256(message).digest())
        return encode_ssh_string(FIDO_KEY_TYPE.encode()) + encode_ssh_string(raw) + trailer


@contextmanager
def run_agent(path: Path, answers: AgentResponder) -> Iterator[None]:
    """Run an agent at a path for the duration of the block."""
    agent = FakeAgent(path, answers)
    try:
        yield
    finally:
        agent.close()
