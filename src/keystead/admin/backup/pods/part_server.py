"""Beside a module or an authentication service: encrypts the volume's files to its pinned recipients, and tests them.

It trusts only the pin. The writer chooses when a part is made, but not who can read it.
"""

import socket
from collections.abc import Iterator
from pathlib import Path
from socketserver import BaseRequestHandler, UnixStreamServer
from typing import Final

from keystead.admin.backup.common import proof
from keystead.admin.backup.common.proof import ProofResult
from keystead.admin.backup.common.writer import includes_root_secrets
from keystead.admin.backup.pods import keys
from keystead.admin.backup.pods.channel import Channel, Part, PartRequest, open_channel
from keystead.backup.full import create, parts
from keystead.backup.full.recovery_keys import WriterKeys
from keystead.backup.full.scratch import SHARED_MEMORY_DIRECTORY, create_temporary_directory
from keystead.core.backup.catalog import Proof
from keystead.errors import KeysteadError, NotReady
from keystead.host import service_names
from keystead.host.config import pods, production
from keystead.host.safe_paths import read_regular_file
from keystead.host.system import HostDisk
from keystead.output.result import Dialog
from keystead.persistence.stores import sealed_file, shared_store
from keystead.primitives import presence
from keystead.services.security_module.backup_proof import ProofInput

IDENTITY_STORE_FILE: Final = sealed_file.format_sealed_file_name(shared_store.IDENTITY_STORE_NAME)
_LEFT_OUT_FILES: Final = frozenset({keys.PIN_FILE, "filled"})
_MAX_READ_ATTEMPTS: Final = 5


class PartServer(UnixStreamServer):
    """Serves one request at a time."""

    def __init__(self, root: Path, service: str, log: Dialog) -> None:
        """Listen in the pod whose file system begins at ``root``."""
        self._volume = root / keys.VOLUME_DIRECTORY
        self._data = root / production.STATE_DIRECTORY.relative_to("/")
        self._service = service
        self._log = log
        path = root / production.RUNTIME_DIRECTORY.relative_to("/") / pods.BACKUP_SERVICE / "socket"
        path.unlink(missing_ok=True)
        super().__init__(str(path), BaseRequestHandler)
        path.chmod(0o660)  # the link is another user

    def finish_request(self, request: socket.socket, _address: object) -> None:  # type: ignore[override]
        """Answer one connection."""
        pin = keys.read_pin(self._volume)
        if pin is None:
            self._log.report_progress("this volume is not backed up, because it has no pinned recipients")
            return
        try:
            with open_channel(request, pin.channel_key, is_writer=False) as channel:
                self._answer(channel, pin)
        except (KeysteadError, OSError) as error:
            self._log.report_progress(f"no part of a backup was sent: {error}")

    def _answer(self, channel: Channel, pin: keys.Pin) -> None:
        request = channel.receive(PartRequest)
        try:
            part = self._make_part(channel, request, pin)
        except (KeysteadError, OSError) as error:
            part = Part(ProofResult(Proof.FAILED, str(error)))
        channel.send([part])

    def _make_part(self, channel: Channel, request: PartRequest, pin: keys.Pin) -> Part:
        if request.recipients != pin.recipients:
            raise NotReady(f"its volume pins other recipients than the Secret {keys.SECRET_NAME} has")
        ciphertext, files = parts.encrypt_part(_read_volume(self._volume), sorted(pin.recipients))
        if not service_names.is_security_module_name(self._service):
            _test_identity_store(files)
            return Part(ProofResult(Proof.CHECKED), ciphertext, files[IDENTITY_STORE_FILE])
        domain = create.require_installation(self._data).domain
        # The writer's documents could end before the recovery member was added.
        if not includes_root_secrets(WriterKeys(root_secrets=pin.root_secrets), self._data):
            raise NotReady("it keeps its root secret out of backups")
        given = ProofInput(bytes.fromhex(domain), request.documents, {self._service: files})
        return Part(proof.prove_keys(given, _receive_records(channel), {}), ciphertext)


def _receive_records(channel: Channel) -> Iterator[bytes]:
    """Ask for one batch at a time, because a link closes a connection whose receiver falls behind."""
    while True:
        channel.send([])
        batch = channel.receive(bytes)
        if not batch:
            return
        yield batch


def _read_volume(volume: Path) -> dict[str, bytes]:
    """Return a consistent snapshot, so that a module's state file matches its root secret."""
    previous = None
    for _ in range(_MAX_READ_ATTEMPTS):
        paths = [path for path in presence.glob(volume, "[!.]*") if presence.is_file(path) and path.suffix != ".new"]
        files = {path.name: read_regular_file(path) for path in paths if path.name not in _LEFT_OUT_FILES}
        if files == previous:
            return files
        previous = files
    raise NotReady("its files changed during every attempt to read them")


def _test_identity_store(files: dict[str, bytes]) -> None:
    with create_temporary_directory(SHARED_MEMORY_DIRECTORY) as directory:
        for name, content in files.items():
            HostDisk(directory / service_names.AUTHENTICATION_SERVICE).write(name, content)
        if problem := proof.find_damaged_secret(directory):
            raise NotReady(problem)
