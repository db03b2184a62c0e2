"""Runs one random history: found an installation, use it, rotate its domain key, inject faults, repair, and check."""

import asyncio
import weakref
from collections.abc import Mapping
from dataclasses import dataclass, field

from keystead.identifiers import KeyId
from keystead.services.security_module.state.module_file import FILE_NAME
from tests.simulation.client import Client
from tests.simulation.domain_change import Operators
from tests.simulation.faults import FaultInjector
from tests.simulation.installation import ACCOUNT, MODULES, Installation
from tests.simulators.attacker import Attacker
from tests.simulators.history import AttackerDecryption, CallResponse, History
from tests.simulators.loop import SimLoop, simulate
from tests.simulators.policies import make_shreddable_policy
from tests.simulators.workload import ClientRequest, Workload

SECRET = b"attack at dawn"
RETRY_DELAY_SECONDS = 0.3


@dataclass
class Owner:
    """A client who shreds one of two keys, and an attacker who finally steals everything."""

    at: Installation
    client: Client
    blobs: dict[str, bytes] = field(default_factory=dict)
    doomed: str = ""
    kept: str = ""

    async def shred(self) -> None:
        """Create and use both keys; return once the shredding of one is acknowledged."""
        self.doomed, self.kept = [await self._create_key_with_ciphertext() for _ in range(2)]
        await self._call_until_success(ClientRequest("Keystead.ShredKey", {"KeyId": self.doomed}))
        self.at.history.ended[self.doomed] = self.at.loop.time()

    async def keep_using(self) -> None:
        """Use both keys repeatedly."""
        while True:
            await self.read_again()
            await asyncio.sleep(RETRY_DELAY_SECONDS)

    async def read_again(self) -> None:
        """Use both keys once."""
        for key in (self.doomed, self.kept):
            await self.client.call(ClientRequest("Decrypt", {"CiphertextBlob": self.blobs[key]}))

    def steal_copies(self) -> None:
        """Record which keys an attacker can use with everything ever recorded and all current disks and memory."""
        attacker = Attacker()
        for image in self.at.images:
            attacker.take_disk(_select_module_files(image), with_root_slots=False)
        for name in MODULES:
            attacker.take_disk(_select_module_files(self.at.disks[name].snapshot()), with_root_slots=True)
            attacker.take_memory(self.at.modules[name])
        for token in (*self.at.proposed, *(one.token for one in self.at.tokens.submissions.values())):
            attacker.take_token(token)
        mine = [change for change in self.at.written if change.key_id in self.blobs]
        for change in mine:
            heads = {one.head for one in mine if one.key_id == change.key_id}
            attacker.records.update((head, token.token) for token in change.tokens for head in heads)
        attacker.attack()
        for key, blob in self.blobs.items():
            if attacker.try_decrypt(blob) is not None:
                self.at.history.openings.append(AttackerDecryption(KeyId(key), self.at.loop.time()))

    async def _create_key_with_ciphertext(self) -> str:
        created = await self._call_until_success(
            ClientRequest("CreateKey", {"Policy": make_shreddable_policy(ACCOUNT)})
        )
        encrypted = await self._call_until_success(
            ClientRequest("Encrypt", {"KeyId": created.key_id, "Plaintext": SECRET})
        )
        self.blobs[created.key_id] = encrypted.ciphertext
        return created.key_id

    async def _call_until_success(self, request: ClientRequest) -> CallResponse:
        while True:
            if (answer := await self.client.call(request)) is not None:
                return answer
            await asyncio.sleep(RETRY_DELAY_SECONDS)


def _select_module_files(image: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return the files that belong to a module."""
    return {name: content for name, content in image.items() if name == FILE_NAME or name.startswith("root-slot")}


CLIENT_COUNT = 2
FAULTY_SECONDS = 3.0
QUIET_SECONDS = 3.0
HORIZON_SECONDS = 300.0
"""Virtual seconds within which every history must end."""
CHECKED_INVARIANTS = ("I1", "I2", "I3", "I4", "I5", "I6", "I7", "I8")
"""The invariants that every history checks; I9 only if a key was closed."""


@dataclass(frozen=True, slots=True)
class HistoryRun:
    """The result of a run."""

    history: History
    trace: list[str]
    """Every network event and every response to a client."""
    loop: weakref.ref[SimLoop]
    """The event loop, as long as anything references it."""


def run_history(seed: int) -> HistoryRun:
    """Run the history determined by the seed."""
    installations: list[Installation] = []  # nothing of the killed processes is finalised while the loop runs
    return simulate(lambda: _run(seed, installations), seed, HORIZON_SECONDS)


async def _run(seed: int, installations: list[Installation]) -> HistoryRun:
    at = Installation(seed)
    installations.append(at)
    await at.set_up()
    workloads = [Workload(f"client {number}", seed) for number in range(CLIENT_COUNT)]
    clients = [
        Client(f"client {number}", at.front_door, at.credentials[ACCOUNT], at.clocks["clients"], at.history)
        for number in range(CLIENT_COUNT)
    ]
    pairs = list(zip(clients, workloads, strict=True))
    busy = [asyncio.create_task(client.run_script(workload.generate_requests())) for client, workload in pairs]
    looking = asyncio.create_task(_observe_installed_states(at))
    owner = Owner(at, Client("owner", at.front_door, at.credentials[ACCOUNT], at.clocks["clients"], at.history))
    changing = asyncio.create_task(_shred_and_rotate(at, owner))
    faults = FaultInjector(at, seed)
    await faults.inject(FAULTY_SECONDS)
    await faults.end()
    await asyncio.wait(
        [changing], timeout=QUIET_SECONDS
    )  # a clock that was a minute ahead may make it wait for so long
    await _cancel_tasks(busy)
    await changing
    await asyncio.sleep(QUIET_SECONDS)
    at.history.closing = at.loop.time()
    for client, workload in pairs:
        await client.run_script(workload.read_again())
    await owner.read_again()
    owner.steal_copies()
    assert owner.kept in [opening.key_id for opening in at.history.openings], (
        "the attacker cannot even use the key that was not shredded"
    )
    await _cancel_tasks([looking])
    faults.stop()
    at.record_installed_states()
    at.record_disks()
    at.end()
    calls = [str(call) for call in at.history.calls]
    return HistoryRun(at.history, [*at.network.trace, *calls, at.history.compute_digest().hex()], weakref.ref(at.loop))


async def _shred_and_rotate(at: Installation, owner: Owner) -> None:
    """Shred a key, and rotate the domain key to complete that."""
    await owner.shred()
    trying = asyncio.create_task(owner.keep_using())
    await Operators(at).rotate()
    await _cancel_tasks([trying])


async def _observe_installed_states(at: Installation) -> None:
    while True:
        at.record_installed_states()
        await asyncio.sleep(0.05)


async def _cancel_tasks(tasks: list[asyncio.Task[None]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
