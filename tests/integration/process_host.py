"""A domain's module in a process of its own, beside the simulated ones of ``tests.simulators.modules``."""

import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL
from keystead.core.ports import Buffer, Channel
from keystead.core.protocols.module_session import messages
from keystead.host.system import HostClock
from tests.simulators.modules import ModuleDomain, ModuleHost, OperatorPeer


class SocketHandler:
    """The client end of a connection to a module process; each message gets one response."""

    def __init__(self, path: Path) -> None:
        self._socket = socket.socket(socket.AF_UNIX)
        self._socket.connect(str(path))

    def on_channel_open(self, channel: Channel) -> None:
        """Receive the greeting."""
        self._channel = channel
        self._forward_response()

    def on_channel_message(self, message: Buffer) -> None:
        """Send a message and receive the response."""
        self._socket.sendall(len(message).to_bytes(4, "big") + message)
        self._forward_response()

    def on_channel_close(self) -> None:
        """Close the connection."""
        self._socket.close()

    def _forward_response(self) -> None:
        self._channel.send(self._receive_exactly(int.from_bytes(self._receive_exactly(4), "big")))

    def _receive_exactly(self, size: int) -> bytes:
        received = bytearray()
        while len(received) < size:
            part = self._socket.recv(size - len(received))
            assert part, "the module closed the connection"
            received += part
        return bytes(received)


class ProcessHost(ModuleHost):
    """A module in a process of its own."""

    folder: Path
    script = "marking_module.py"
    """The program, beside this file."""
    pid: int
    """The module's process."""

    def start(self) -> None:
        """Start the process, and return once it listens."""
        self.handlers: list[SocketHandler] = []
        (self.folder / "module.toml").write_text(
            'name = "module-1"\ndirectory = "state"\nlisten = "unix:socket"\npin = "pin"\n'
        )
        self.process = subprocess.Popen(
            [sys.executable, str(Path(__file__).parent / self.script), str(self.folder)],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        self.pid = self.process.pid
        self.wait_until_listening()

    def wait_until_listening(self) -> None:
        """Read the process's log until it listens; only log events are allowed."""
        assert self.process.stderr is not None
        for line in self.process.stderr:
            if json.loads(line)["event"] == "module started":
                break

    @property
    def module_id(self) -> bytes:
        """The module's id, which its process certainly holds in memory."""
        return self.member.id

    def connect_operator(self) -> OperatorPeer:
        """Connect to the process, after writing the pinned domain where it reads it."""
        if self.pinned is not None:
            (self.folder / "pin").write_text(self.pinned.hex())
        self.handlers.append(SocketHandler(self.folder / "socket"))
        return OperatorPeer(self.handlers[-1])


@contextmanager
def running_process_domain(kind: type[ProcessHost], folder: Path) -> Iterator[ModuleDomain]:
    """Yield a domain with one module of this type, which must shut down cleanly at the end."""
    domain = ModuleDomain(1, host=type("Host", (kind,), {"folder": folder}))
    # The process has the real time, and rejects messages from a clock that has stood still for too long.
    domain.clock.now = HostClock().now
    host = domain.hosts[0]
    assert isinstance(host, ProcessHost)
    try:
        domain.install_domain_key()
        host.call(messages.UseFormatLevel(MAX_SUPPORTED_FORMAT_LEVEL))
        yield domain
    finally:
        for handler in host.handlers:
            handler.on_channel_close()
        os.kill(host.pid, signal.SIGTERM)
        with host.process:
            left = host.process.communicate()[1]
        assert host.process.returncode == 0, left
