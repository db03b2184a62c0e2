"""A rotation that a damaged record blocks."""

from msgspec.structs import replace

from keystead.core.domain.change_request import DomainChange
from keystead.core.keys.record import KeyChange, KeyRecord, KeyTokenChange, KeyTransaction
from keystead.identifiers import KeyId
from keystead.services.coordinator.key_maintenance import DamagedKeyRemover
from tests.simulators.coordination import CoordinationWorld
from tests.simulators.modules import ACCOUNT, REGION, FrontEnd
from tests.unit.services.coordinator.domain_key_rotation.rotation_scenario import RotationScenario
from tests.unit.services.coordinator.in_process_connection import InProcessConnection


class BlockedRotation:
    """A rotation that is blocked by a damaged key token and a damaged metadata record."""

    def __init__(self, world: CoordinationWorld, rotation: RotationScenario) -> None:
        self.world = world
        self.rotation = rotation
        self.front = FrontEnd(world.domain)
        self.modules = [InProcessConnection(host) for host in world.domain.hosts]
        keys, clock = world.keys, world.domain.clock
        self.discarding = DamagedKeyRemover(world.coordinator.ledger, keys, keys, self.modules, clock, world.report)

    def make_approved_request(self, change: DomainChange) -> bytes:
        """Return a signed request to change the installed state."""
        current = self.world.hosts[0].module.membership.installed_domain
        self.world.domain.founded = current.state, current.hash
        return self.world.domain.make_approved_request(change)

    async def store_damaged_key(self, *, head: bool) -> KeyId:
        """Store a key with a damaged metadata record, or else a damaged key token."""
        key = self.front.create()
        whole, newest = self.front.records[key], self.world.state.newest_key_id
        record = (
            KeyRecord(corrupt_last_byte(whole.head), whole.tokens, {})
            if head
            else replace(whole, tokens={1: b"damaged"})
        )
        tokens = tuple([KeyTokenChange(number, newest, token) for number, token in record.tokens.items()])
        change = KeyChange(key, ACCOUNT, REGION, b"", record.head, newest, tokens, record.attachments)
        await self.world.keys.apply(KeyTransaction((change,)))
        return key


def corrupt_last_byte(content: bytes) -> bytes:
    """Return the bytes with the last one changed."""
    return content[:-1] + bytes((content[-1] ^ 1,))
