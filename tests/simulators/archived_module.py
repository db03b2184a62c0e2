"""A security module whose audit trail is read by an archiver, with audit records chosen by the test."""

from collections.abc import Callable

from keystead.core.audit import archiving
from keystead.core.audit.file_schedule import MAX_OPEN_FILE_AGE_MS
from keystead.core.ports import Buffer, Channel, ChannelHandler
from keystead.errors import PeerUnavailable
from keystead.primitives.openssh import OperatorKey
from keystead.services.archiver.module_trail import ModuleTrailClient
from keystead.services.security_module.audit_export import AuditExportConnection
from keystead.transport.audit_trail_server import AuditFileRemovalPolicy
from tests.simulators.audit_trails import make_audit_block
from tests.simulators.modules import ModuleDomain, ModuleHost
from tests.simulators.parties import make_person

ARCHIVER: OperatorKey = make_person("archiver").key
RETENTION_DAYS = 30
ADDRESS = "module-1"


class DirectChannel(Channel):
    """One end of a connection within a thread: the other end handles a message before ``send`` returns."""

    def __init__(self, other: ChannelHandler) -> None:
        self._other = other

    def send(self, message: Buffer) -> None:
        """Deliver a message."""
        self._other.on_channel_message(message)

    def close(self) -> None:
        """Notify the other end."""
        self._other.on_channel_close()


class ArchivedModule:
    """A module and its host, which also serves as the network between the archiver and the module."""

    def __init__(self, seed: int = 0) -> None:
        self.host: ModuleHost = ModuleDomain(1, seed).hosts[0]
        self.retention = archiving.RetentionPolicy(RETENTION_DAYS, 0.5)
        self.archiver: OperatorKey | None = ARCHIVER
        self.is_down = False
        self.uses = 0
        self.trail = ModuleTrailClient(self, ADDRESS)

    def accept(self) -> AuditExportConnection:
        """Return the module's end of a connection."""
        key = None if self.archiver is None else self.archiver.public_key
        module = self.host.module
        return AuditExportConnection(
            module,
            module.trail,
            module.clock,
            AuditFileRemovalPolicy(key, self.retention),
            lambda _refusal: None,
            lambda _part: None,
        )

    async def connect(self, _address: str, handler: ChannelHandler) -> Channel:
        """Connect to the module."""
        if self.is_down:
            raise PeerUnavailable("connection refused")
        accepted = self.accept()
        accepted.on_channel_open(DirectChannel(handler))
        channel = DirectChannel(accepted)
        handler.on_channel_open(channel)
        return channel

    async def listen(self, address: str, accept: Callable[[], ChannelHandler]) -> ArchivedModule:
        """Fail, because the archiver never listens."""
        raise AssertionError(address, accept)

    def use(self, count: int = 1) -> None:
        """Record uses of a key now."""
        for _ in range(count):
            self.uses += 1
            self.host.module.trail.record(make_audit_block(self.uses, time=self.host.domain.clock.now()))

    def wait(self, milliseconds: int = MAX_OPEN_FILE_AGE_MS + 1) -> None:
        """Advance the clock, by default far enough to finish an audit file."""
        self.host.domain.clock.time += milliseconds

    def write_audit_files(self, count: int) -> None:
        """Write audit files with two records each; all are finished by the archiver's next request."""
        for _ in range(count):
            self.use(2)
            self.wait()
            self.host.module.trail.rotate_file_if_old(self.host.domain.clock.now())

    def restore(self) -> None:
        """Start the module again without its trail, as after it was restored from a backup."""
        self.host.log.files.clear()
        self.host.start()
