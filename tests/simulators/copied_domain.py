"""A domain whose disks, records and tokens are copied after every step, for an attacker to try later."""

import base64
import json
from dataclasses import dataclass, field

from keystead.core.domain.change_request import AddDomainKey, DomainChange, DropDomainKey, RetireDomainKey
from keystead.core.keys.record import KeyRecord, apply_key_change
from keystead.core.protocols.aws_json.extension import DESCRIBE_SHREDDING_OPERATION, SHRED_KEY_OPERATION
from keystead.core.protocols.module_session.work import WorkItemResult
from keystead.identifiers import DomainKeyId, KeyId
from tests.simulators.attacker import Attacker
from tests.simulators.memory_root_slots import MemorySlotDomain
from tests.simulators.modules import SHREDDABLE_POLICY, FrontEnd, ModuleDomain

SECRET_PLAINTEXT = b"the recipe of the house"


@dataclass
class CopiedDomain:
    """A domain and two customers' keys, each with a ciphertext, and copies of everything after every step."""

    domain: ModuleDomain = field(default_factory=lambda: ModuleDomain().install_domain_key())
    disks: list[dict[str, bytes]] = field(default_factory=list)
    records: list[KeyRecord] = field(default_factory=list)
    tokens: list[bytes] = field(default_factory=list)
    marked: bool = False

    def __post_init__(self) -> None:
        self.front_end = FrontEnd(self.domain)
        self.old = self.domain.state.newest_key_id
        position = self.domain.hosts[0].module.membership._state_store.record  # noqa: SLF001 - what is on its disk
        assert position is not None
        self.tokens.append(position.token)
        self.copy()
        self.closed, self.kept = self.create_shreddable_key(), self.create_shreddable_key()
        self.ciphertexts = {key: self.make_ciphertext(key) for key in (self.closed, self.kept)}

    @property
    def record(self) -> KeyRecord:
        """The record of the key that its owner shreds."""
        return self.front_end.records[self.closed]

    def create_shreddable_key(self) -> KeyId:
        """Create a key with two versions and full permissions for its owner."""
        key = self.front_end.create()
        self.execute("PutKeyPolicy", key, PolicyName="default", Policy=SHREDDABLE_POLICY)
        self.execute("RotateKeyOnDemand", key)
        return key

    def shred(self) -> None:
        """Shred the first key."""
        assert self.execute(SHRED_KEY_OPERATION, self.closed)["ShreddingStatus"] == "SHRED_PENDING"
        self.marked = True

    def read_shredding_status(self) -> str:
        """Return the shredding status of the first key."""
        return self.execute(DESCRIBE_SHREDDING_OPERATION, self.closed)["ShreddingStatus"]

    def make_ciphertext(self, key: KeyId) -> bytes:
        """Return a ciphertext under a key."""
        answer = self.execute("Encrypt", key, Plaintext=base64.b64encode(SECRET_PLAINTEXT).decode())
        return base64.b64decode(answer["CiphertextBlob"])

    def execute(self, operation: str, key: KeyId, **members: object) -> dict[str, str]:
        """Perform an operation on a key, then copy everything."""
        outcome = self.try_execute(operation, key, **members)
        assert outcome.code == "", (outcome.code, outcome.message)
        self.copy()
        answer: dict[str, str] = json.loads(bytes(outcome.body) or "{}")
        return answer

    def try_execute(
        self, operation: str, key: KeyId, record: KeyRecord | None = None, /, **members: object
    ) -> WorkItemResult:
        """Return the outcome of an operation on a key, with the stored record or another one."""
        body = json.dumps({"KeyId": key, **members}).encode()
        return self.front_end.submit_one(operation, body, record or self.front_end.records[key])

    def copy(self) -> None:
        """Copy every disk and the whole repository."""
        self.disks += [host.disk.snapshot() for host in self.domain.hosts]
        self.records += self.front_end.records.values()

    def change(self, requested: DomainChange) -> None:
        """Install a change of the domain; keep the token, and a copy after each step."""
        token = self.domain.propose(requested)
        self.tokens.append(token)
        self.copy()
        self.domain.collect_install_promises(token)
        self.copy()
        self.domain.install(token)
        self.copy()

    def rewrap(self) -> None:
        """Rewrap all records under the newest domain key, as the coordinator does."""
        for key, record in self.front_end.records.items():
            outcome = self.domain.rewrap_record(record)
            assert outcome.change is not None
            assert outcome.left_behind is bool(self.marked and key == self.closed)
            self.front_end.records[key] = apply_key_change(record, outcome.change)
        self.copy()

    def rotate(self) -> None:
        """Rewrap all records under a new domain key, except those marked for shredding."""
        self.change(AddDomainKey())
        self.rewrap()

    def drop(self, domain_key: DomainKeyId) -> None:
        """Drop a domain key."""
        self.change(RetireDomainKey(domain_key))
        self.domain.clock.time += self.domain.state.parameters.retirement_ms
        offers = self.domain.collect_offers(domain_key)
        self.copy()
        self.change(DropDomainKey(domain_key, offers, ()))
        self.begin_session()

    def begin_session(self) -> None:
        """Start a new session, because time has passed."""
        records, self.front_end = self.front_end.records, FrontEnd(self.domain)
        self.front_end.records = records

    def make_attacker(self) -> Attacker:
        """Return an attacker with all copies, and with the present disks and memory of all members.

        It has the present content of the root slots, but no earlier one.
        """
        attacker = Attacker()
        for image in self.disks:
            attacker.take_disk(image, with_root_slots=False)
        for token in self.tokens:
            attacker.take_token(token)
        attacker.take_records(self.records)
        for host in self.domain.hosts:
            attacker.take_disk(host.disk.snapshot(), with_root_slots=True)
            attacker.take_memory(host.module)
            attacker.take_log(host.event_log.lines)
        if isinstance(self.domain, MemorySlotDomain):
            attacker.take_memory(self.domain.keepers)
            attacker.take_memory([self.domain.get_host(number).deposits for number in range(len(self.domain.hosts))])
            attacker.take_traffic(self.domain.recorded)
        return attacker
