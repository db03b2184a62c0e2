"""A domain whose modules keep their root secrets only in each other's memory, connected by direct calls."""

from functools import partial

from keystead.core.ports import Buffer, Channel, ChannelHandler
from keystead.services.security_module.event_log import EventLog
from keystead.services.security_module.state.escrow import EscrowClient, EscrowConnection, RootSecretEscrow
from keystead.services.security_module.state.memory_slot import RootSecretsInMemory
from keystead.services.security_module.state.module_file import can_decrypt_state_file, read_generation
from keystead.services.security_module.state.root_slot import RootSlot
from tests.simulators.modules import ModuleDomain, ModuleHost
from tests.simulators.simulated_host import SeededRandomness


class RecordedEscrowChannel(Channel):
    """One end of a channel; delivers each message immediately to the other end and records it."""

    def __init__(self, hears: ChannelHandler, record: list[bytes]) -> None:
        self._receiver = hears
        self._record = record
        self.open = True

    def send(self, message: Buffer) -> None:
        """Deliver a message."""
        if self.open:
            self._record.append(bytes(message))
            self._receiver.on_channel_message(bytes(message))

    def close(self) -> None:
        """Notify the other end."""
        if self.open:
            self.open = False
            self._receiver.on_channel_close()


class MemorySlotHost(ModuleHost):
    """A host whose module escrows its root secret with the other modules, and holds theirs."""

    domain: MemorySlotDomain

    def start(self) -> None:
        """Start the module. It has lost the secrets that it held in escrow, so the others deposit them again."""
        if hasattr(self, "slot") or self.name not in self.domain.keepers:
            self.domain.keepers[self.name] = RootSecretEscrow(self.randomness)
            for other in self.domain.hosts:
                if isinstance(other, MemorySlotHost) and other is not self:
                    other.deposit(self.name)
        super().start()

    def open_root_slot(self) -> RootSlot:
        """Return the root slot, restored from every other module."""
        fits = partial(can_decrypt_state_file, self.disk)
        self.slot = RootSecretsInMemory(self.name.encode().ljust(16), read_generation(self.disk), fits, self.randomness)
        self.deposits: dict[str, EscrowClient] = {}
        self.slot.on_change = self.synchronize_deposits
        for name in self.domain.keepers:
            if name != self.name:
                self.deposit(name)
        return self.slot

    def deposit(self, keeper: str) -> None:
        """Connect to another module that holds the root secret in escrow."""
        ours = EscrowClient(self.slot, keeper, self.randomness, EventLog(self.event_log, self.domain.clock))
        theirs = EscrowConnection(self.domain.keepers[keeper])
        self.deposits[keeper] = ours
        ours.on_channel_open(RecordedEscrowChannel(theirs, self.domain.recorded))
        theirs.on_channel_open(RecordedEscrowChannel(ours, self.domain.recorded))

    def synchronize_deposits(self) -> None:
        """Deposit new secrets with the other modules."""
        for deposit in tuple(self.deposits.values()):
            deposit.synchronize()


class MemorySlotDomain(ModuleDomain):
    """A domain that survives as long as one of its modules runs."""

    def __init__(self, modules: int = 2, seed: int = 0) -> None:
        """Have every process listen before any module starts."""
        self.recorded: list[bytes] = []
        """Every escrow message, in both directions."""
        self.keepers = {
            name: RootSecretEscrow(SeededRandomness(seed, f"{name} keeper"))
            for name in (f"module-{number + 1}" for number in range(modules))
        }
        super().__init__(modules, seed, MemorySlotHost)

    def get_host(self, number: int) -> MemorySlotHost:
        """Return a host by number."""
        host = self.hosts[number]
        assert isinstance(host, MemorySlotHost)
        return host
