"""A device service and its module in one process, and a device service with scripted responses."""

import socket
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from threading import Thread

from keystead.backup.state import copy_mark
from keystead.core.ports import Buffer, Channel
from keystead.core.protocols import device
from keystead.errors import PeerUnavailable
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.services.device.domain import DomainMembershipTracker
from keystead.services.device.pin import PinFile
from keystead.services.device.server import DeviceConnection
from keystead.services.device.token import Pkcs11Token
from keystead.services.security_module.device import Hsm
from keystead.services.security_module.state.device_slot import RootSecretsInHsm
from keystead.services.security_module.state.root_slot import RootSlot
from tests.simulators.modules import ModuleDomain, ModuleHost
from tests.simulators.simulated_host import MemoryDisk, SeededRandomness
from tests.simulators.soft_hsm import PASSWORD


class DirectDevice(Channel):
    """The module's connection to a device service, which responds before ``call`` returns."""

    def __init__(self, token: Pkcs11Token, domain: DomainMembershipTracker | None = None) -> None:
        self.token = token
        self.domain = domain
        self.directory: Path | None = None
        """The service's directory, if a test records its place."""
        self.disconnect_count = 0
        self.failures: list[str] = []
        """What the service reported."""
        self._connection: DeviceConnection | None = None
        self._responses: list[bytes] = []

    def call(self, request: device.Request) -> device.Response:
        """Return the service's response, connecting first if necessary."""
        if self._connection is None:
            self._connection = DeviceConnection(self.token, self.domain, self.failures.append, self._require_original)
            self._connection.on_channel_open(self)
        self._connection.on_channel_message(device.REQUEST_CODEC.encode(request))
        if not self._responses:
            raise PeerUnavailable("the connection ended")
        return device.RESPONSE_CODEC.decode(self._responses.pop())

    def _require_original(self) -> None:
        if self.directory is not None:
            copy_mark.require_original(self.directory)

    def send(self, message: Buffer) -> None:
        """Receive a response."""
        self._responses.append(bytes(message))

    def close(self) -> None:
        """End the connection, as a service that restarts does."""
        connection, self._connection = self._connection, None
        if connection is not None:
            self.disconnect_count += 1
            connection.on_channel_close()


class DeviceHost(ModuleHost):
    """A host whose module has a device, unless the domain says otherwise."""

    domain: DeviceDomain

    def open_root_slot(self) -> RootSlot:
        """Return the root slot in the module's device."""
        if self.name in self.domain.in_memory:
            return super().open_root_slot()
        if not hasattr(self, "device"):
            pin = self.domain.folder / "pin"
            pin.write_text(PASSWORD)
            pin_file = PinFile(pin, MemoryDisk(self.randomness))
            token = Pkcs11Token(self.domain.library, self.name, pin_file, self.name.encode())
            for generation in token.list_root_secrets():  # of an earlier test's module with this name
                token.destroy_root_secret(generation)
            self.device = DirectDevice(token, DomainMembershipTracker(self.read_published_domain))
        self.device.close()
        return RootSecretsInHsm(Hsm(self.device))

    def read_published_domain(self) -> DomainDirectory:
        """Return the documents of the domain, verified."""
        assert self.pinned is not None
        return DomainDirectory(self.domain.documents, self.pinned)


class DeviceDomain(ModuleDomain):
    """A domain whose domain keys are in devices: tokens of one PKCS #11 library, named after the modules."""

    def __init__(self, library: str, folder: Path, modules: int = 2, in_memory: Sequence[str] = ()) -> None:
        """Start the modules; those in ``in_memory`` have no device."""
        self.library, self.folder, self.in_memory = library, folder, in_memory
        self.documents = MemoryDisk(SeededRandomness(0, "documents"))
        super().__init__(modules, 0, DeviceHost)

    def get_host(self, number: int) -> DeviceHost:
        """Return a host by number."""
        host = self.hosts[number]
        assert isinstance(host, DeviceHost)
        return host

    def install_genesis(self) -> ModuleDomain:
        """Also publish the genesis."""
        super().install_genesis()
        self.publish(self.documents, 0)
        return self

    def install(self, token: bytes) -> None:
        """Also publish the token."""
        super().install(token)
        self.publish(self.documents, self.state.version)


@contextmanager
def serve_responses(path: Path, *connections: list[bytes | None]) -> Iterator[None]:
    """Respond to each request on each connection with these bytes; None closes the connection instead."""

    def serve(listener: socket.socket) -> None:
        for answers in connections:
            end, _ = listener.accept()
            with end:
                for answer in answers:
                    end.recv(1024)
                    if answer is not None:
                        end.sendall(answer)

    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen()
        thread = Thread(target=serve, args=(listener,))
        thread.start()
        yield
        thread.join()


def add_length_prefix(content: bytes) -> bytes:
    """Return a message in its wire format."""
    return len(content).to_bytes(4, "big") + content
