"""Measures only the channel to a module, from a module pool to a module with real sessions and a fixed response.

Both run in their own processes with uvloop over a Unix socket, with ``concurrency`` items in progress. The results are
items per second, and processor microseconds per item at each end.
"""

import asyncio
import os
import time
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory

import uvloop

from benchmarks.report import Figure, Options
from keystead.core.keys.record import KeyRecord
from keystead.core.protocols.module_session.connection import ModuleSideConnection
from keystead.core.protocols.module_session.frame import ConnectionIdentity, create_client_endpoint
from keystead.core.protocols.module_session.handshake import Session, create_hello
from keystead.core.protocols.module_session.messages import Attach, Greeting, Negotiate
from keystead.core.protocols.module_session.work import EncodedWorkItem, WorkItem, WorkItemResult
from keystead.host.system import HostClock
from keystead.primitives.digest import sha256
from keystead.primitives.hpke import RecipientKey
from keystead.primitives.randomness import SystemRandomness
from keystead.transport.modules.module_pool import ModulePool
from keystead.transport.replies import run_coroutine_inline
from keystead.transport.unix import UnixNetwork
from tests.simulators.session_modules import SessionDomain, SessionModule
from tests.simulators.simulated_host import SeededRandomness

ITEM_COUNT = 200_000
NEGOTIATION_COUNT = 200
FRAME_COUNT = 20_000
CONCURRENCIES = (1, 32, 256)
RESPONSE_BODY = (
    b'{"CiphertextBlob":"' + b"A" * 300 + b'","KeyId":"' + b"k" * 75 + b'","EncryptionAlgorithm":"SYMMETRIC_DEFAULT"}'
)
PROOF = bytes(420)
RECORD = KeyRecord(bytes(420), {1: bytes(130)}, {"policy": bytes(300)})


def _make_domain() -> SessionDomain:
    """Return the same domain in each process: secrets do not survive a fork, but seeds do."""
    return SessionDomain(1, HostClock(), SeededRandomness(0, "domain"))


def respond(item: EncodedWorkItem) -> WorkItemResult:
    """Return the fixed response."""
    return WorkItemResult(sha256(item.body), "", None, RESPONSE_BODY)


async def _serve(domain: SessionDomain, address: str, stop: int, report: int) -> None:
    listener = await domain.start_module(0, SystemRandomness(), respond).listen(UnixNetwork(), address)
    stopped = asyncio.Event()

    def handle_command() -> None:
        command = os.read(stop, 1)
        if command:
            os.write(report, time.process_time().hex().encode() + b"\n")
        else:
            stopped.set()

    asyncio.get_running_loop().add_reader(stop, handle_command)
    await stopped.wait()
    await listener.close()


async def _submit_all(pool: ModulePool, concurrency: int, items: int) -> None:
    """Submit items without tasks, up to ``concurrency`` at once, until all are answered."""
    done = asyncio.get_running_loop().create_future()
    left = items
    unanswered = items

    async def submit_in_turn() -> None:
        nonlocal left, unanswered
        while left:
            left -= 1
            body = b'{"KeyId":"alias/app","Plaintext":"' + b"%088d" % left + b'"}'
            await pool.submit(WorkItem(PROOF, body, (RECORD,)), b"v" * 200)
            unanswered -= 1
        if not unanswered and not done.done():
            done.set_result(None)

    for _ in range(min(concurrency, items)):
        run_coroutine_inline(submit_in_turn())
    await done


async def _measure(domain: SessionDomain, address: str, module_time: Callable[[], float]) -> list[Figure]:
    pool = ModulePool(UnixNetwork(), [address], domain.identity, domain.view, domain.clock, SystemRandomness())
    running = asyncio.create_task(pool.run())
    await pool.wait_until_ready()
    rows: list[Figure] = []
    for concurrency in CONCURRENCIES:
        items = ITEM_COUNT // 10 if concurrency == 1 else ITEM_COUNT
        await _submit_all(pool, concurrency, items // 20)
        begun, operator, module = time.perf_counter(), time.process_time(), module_time()
        await _submit_all(pool, concurrency, items)
        name = f"{concurrency} under way"
        rows += [
            Figure(name=name, value=items / (time.perf_counter() - begun), unit="items/s"),
            Figure(name=f"{name}, operator", value=(time.process_time() - operator) / items * 1e6, unit="us/item"),
            Figure(name=f"{name}, module", value=(module_time() - module) / items * 1e6, unit="us/item"),
        ]
    running.cancel()
    await asyncio.wait([running])
    return rows


def _negotiate_session(domain: SessionDomain, module: SessionModule, greeting: Greeting) -> Session:
    now = domain.clock.now()
    ephemeral = RecipientKey.generate(module.randomness)
    nonce = module.randomness.generate_bytes(16)
    identity = domain.identity
    offered = create_hello(identity.key, identity.operator, domain.domain, greeting, ephemeral, nonce, now)
    members = {member.id: member.ed25519 for member in domain.members}
    return offered.verify_response(module.negotiate(Negotiate(offered.hello), greeting).accept, members, now)


def _measure_session_costs() -> list[Figure]:
    """Compare the cost of opening a session with that of validating a request in it."""
    domain = _make_domain()
    module = domain.start_module(0, SystemRandomness())
    greeting = module.make_greeting()
    begun = time.process_time()
    session, *_ = [_negotiate_session(domain, module, greeting) for _ in range(NEGOTIATION_COUNT)]
    negotiated = time.process_time()
    connection = ModuleSideConnection(greeting)
    route = ConnectionIdentity.from_greeting(greeting, bytes(16))
    sender = create_client_endpoint(session.key.view, route).sender
    attach = Attach(session.operator, session.operator_key_token, bytes(16))
    owner, key = module.open_operator_key_token(session.operator_key_token)
    connection.attach_session(attach, owner, key, domain.clock.now())
    frames = [sender.seal(bytes(1024)) for _ in range(FRAME_COUNT)]
    ready = time.process_time()
    for frame in frames:
        connection.open_request(frame, module.operators, domain.clock.now())
    validated = time.process_time()
    return [
        Figure(name="negotiate a session, both ends", value=(negotiated - begun) / NEGOTIATION_COUNT * 1e6, unit="us"),
        Figure(name="validate a request of 1 KiB", value=(validated - ready) / FRAME_COUNT * 1e6, unit="us"),
    ]


def measure(_options: Options) -> list[Figure]:
    """Return three figures for each concurrency, and the cost of sessions."""
    with TemporaryDirectory() as folder:
        address = f"unix:{Path(folder, 'module-1.sock')}"
        commands, command = os.pipe()
        reports, report = os.pipe()
        child = os.fork()
        if child == 0:
            os.close(command)
            try:
                uvloop.run(_serve(_make_domain(), address, commands, report))
            finally:
                os._exit(0)
        os.close(commands)

        def module_time() -> float:
            os.write(command, b"?")
            return float.fromhex(os.read(reports, 64).decode())

        try:
            return [*uvloop.run(_measure(_make_domain(), address, module_time)), *_measure_session_costs()]
        finally:
            os.close(command)
            os.waitpid(child, 0)
