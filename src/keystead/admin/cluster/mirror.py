"""A temporary data directory on the operator's computer, whose sockets lead to the coordinator's pod.

Commands that sign run on it. The key therefore stays here, and no pod chooses what is signed.
"""

import os
import socket
import threading
from collections.abc import Iterator
from contextlib import ExitStack, chdir, contextmanager, suppress
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Annotated, Final, TypeAlias

import msgspec

from keystead.admin.cluster.kubectl import Cluster
from keystead.admin.cluster.pipe import Message, Pipe, PipeClosedError
from keystead.backup.full.create import require_installation
from keystead.backup.state import copy_mark
from keystead.host import service_names
from keystead.host.config import toml_io
from keystead.host.data_directory import DOMAIN_DIRECTORY, INSTALLATION_FILE, RUN_DIRECTORY, Installation
from keystead.primitives import presence
from keystead.transport.unix import parse_socket_path

_FileName: TypeAlias = Annotated[str, msgspec.Meta(pattern=r"^[a-z][a-z0-9-]*\Z")]
"""A compromised pod must not name a file outside the mirror."""
_DOCUMENT_PATTERNS: Final = (
    "genesis",
    "installing",
    "format-level",
    "token-*[0-9]",
    "base-*[0-9]",
    "promise-*[0-9a-f]",
)
_CHUNK_BYTES: Final = 65_536


class MirrorRequest(Message, frozen=True):
    """Asks for the public files, and then relays connections."""


class PublicFiles(Message, frozen=True):
    """The files that commands read from a data directory. They verify the documents themselves."""

    installation: Installation
    modules: tuple[_FileName, ...]
    documents: dict[_FileName, bytes]
    is_copy: bool = False
    """Whether the installation was restored and has not taken over."""


class _Open(Message, frozen=True):
    connection: int
    service: str


class _Chunk(Message, frozen=True):
    connection: int
    content: bytes
    """Empty at the end of the connection."""


class _Relay:
    """Carries any number of socket connections over one pipe."""

    def __init__(self, pipe: Pipe) -> None:
        self._pipe = pipe
        self._sockets: dict[int, socket.socket] = {}
        self._numbers = count()

    def accept_connections(self, listener: socket.socket, service: str) -> None:
        with suppress(OSError, PipeClosedError):
            while True:
                connection, _ = listener.accept()
                number = next(self._numbers)
                self._sockets[number] = connection
                self._pipe.send(_Open(number, service))
                threading.Thread(target=self._send_chunks, args=(number,), daemon=True).start()

    def receive_messages(self, kinds: object) -> None:
        with suppress(PipeClosedError):
            while True:
                message: _Open | _Chunk = self._pipe.receive_any(kinds)
                match message:
                    case _Open(number, service):
                        self._connect(number, service)
                    case _Chunk(number, content):
                        self._deliver(number, content)
        for number in list(self._sockets):
            self._deliver(number, b"")

    def _connect(self, number: int, service: str) -> None:
        self._sockets[number] = socket.socket(socket.AF_UNIX)
        self._sockets[number].connect_ex(_locate_socket(service))  # after a failure, reading fails too
        threading.Thread(target=self._send_chunks, args=(number,), daemon=True).start()

    def _deliver(self, number: int, content: bytes) -> None:
        with suppress(KeyError, OSError):
            if content:
                self._sockets[number].sendall(content)
            else:
                self._sockets[number].shutdown(socket.SHUT_RDWR)

    def _send_chunks(self, number: int) -> None:
        with self._sockets[number] as connection, suppress(PipeClosedError):
            with suppress(OSError):
                while content := connection.recv(_CHUNK_BYTES):
                    self._pipe.send(_Chunk(number, content))
            self._pipe.send(_Chunk(number, b""))
        del self._sockets[number]


@contextmanager
def open_mirror(cluster: Cluster) -> Iterator[Path]:
    """Yield the data directory; raises OperatorError."""
    pod = cluster.find_pod(service_names.COORDINATOR_SERVICE)
    with ExitStack() as stack:
        data = Path(stack.enter_context(TemporaryDirectory(prefix="keystead-")))
        stack.enter_context(chdir("."))  # commands enter the directory, which is then removed
        pipe = stack.enter_context(cluster.connect(pod.name, pod.role))
        files = pipe.call(MirrorRequest(), PublicFiles)
        _write_public_files(data, files)
        relay = _Relay(pipe)
        for service in (service_names.COORDINATOR_SERVICE, *files.modules):
            listener = stack.enter_context(socket.socket(socket.AF_UNIX))
            with chdir(data):  # the absolute path may be too long for a socket
                listener.bind(_locate_socket(service))
            listener.listen()
            stack.callback(listener.shutdown, socket.SHUT_RDWR)
            threading.Thread(target=relay.accept_connections, args=(listener, service), daemon=True).start()
        # The pod may only answer. It cannot open a socket of this computer.
        threading.Thread(target=relay.receive_messages, args=(_Chunk,), daemon=True).start()
        yield data


def serve_mirror(pipe: Pipe, data: Path) -> None:
    """Be the pod's end of a mirror, until the operator's command ends."""
    documents = read_documents(data / DOMAIN_DIRECTORY)
    is_copy = copy_mark.is_known_copy(data)
    pipe.send(PublicFiles(require_installation(data), service_names.read_module_list(data), documents, is_copy))
    with chdir(data):
        _Relay(pipe).receive_messages(_Open | _Chunk)


def read_documents(directory: Path) -> dict[str, bytes]:
    """Return the domain's documents, without the other files that a pod keeps on the same volume."""
    paths = [path for pattern in _DOCUMENT_PATTERNS for path in presence.glob(directory, pattern)]
    documents = {}
    for path in paths:
        with suppress(FileNotFoundError):  # pruned meanwhile
            if not path.suffix:
                documents[path.name] = _read_without_following(path)
    return documents


def _read_without_following(path: Path) -> bytes:
    # A coordinator has the backup writer's user, and could leave a link to a Secret that only the writer has mounted.
    with os.fdopen(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC), "rb") as file:
        return file.read()


def _write_public_files(data: Path, files: PublicFiles) -> None:
    # A database URL could make a command send a password file of this computer to any server.
    installation = msgspec.structs.replace(files.installation, repository=None)
    (data / INSTALLATION_FILE).write_text(toml_io.dump(installation))
    service_names.write_module_list(data, files.modules)
    (data / RUN_DIRECTORY).mkdir()
    (data / DOMAIN_DIRECTORY).mkdir()
    for name, content in files.documents.items():
        (data / DOMAIN_DIRECTORY / name).write_bytes(content)
    if files.is_copy:  # a recovery member must not be renewed in a rehearsal
        (data / service_names.COORDINATOR_SERVICE).mkdir()
        copy_mark.mark_as_restored(data)


def _locate_socket(service: str) -> str:
    return str(parse_socket_path(service_names.format_socket_address(service)))
