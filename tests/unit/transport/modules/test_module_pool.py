"""The fleet: batches, turns, and what happens when modules stop, die, lie or come back."""

import asyncio
import hashlib
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from keystead.core.common_metrics import Sample
from keystead.core.domain.state import DomainKeyEntry
from keystead.core.protocols.module_session.messages import Identify
from keystead.core.protocols.module_session.work import (
    MAX_ITEMS_PER_FRAME,
    EncodedWorkItem,
    ResponseFrame,
    WorkItemResult,
    encode_response_frame,
)
from keystead.core.tokens.envelope import read_domain_key_id
from keystead.errors import FormatError, PeerUnavailable, ServiceError
from keystead.identifiers import DomainKeyId
from keystead.primitives.digest import sha256
from keystead.transport.modules.module_pool import (
    FRAME_TIMEOUT_SECONDS,
    MAX_BATCHING_DELAY_SECONDS,
    MAX_FRAME_CONTENT_BYTES,
    MAX_WORK_ITEM_ATTEMPTS,
    MIN_REQUESTS_TO_SEND_IMMEDIATELY,
    MIN_SLOW_MODULE_BACKOFF_SECONDS,
    REMOTE_PROBE_INTERVAL_SECONDS,
    SLOW_RESPONSE_THRESHOLD_SECONDS,
    WORK_ITEM_TIMEOUT_SECONDS,
    PendingWorkItem,
    decode_batch_outcomes,
)
from keystead.transport.replies import PendingReply
from tests.simulators.loop import simulate
from tests.simulators.parties import make_module_identity
from tests.unit.transport.pool_history import run_faulty_scenario
from tests.unit.transport.pool_world import PoolWorld, make_item, run_pool_scenario

SEALED_PROOF_KEY = b"voucher"


def test_an_item_is_answered_with_its_own_outcome() -> None:
    """Each of many concurrent items gets the outcome of its own body."""

    async def story(world: PoolWorld) -> None:
        asked = [world.pool.submit(make_item(f"body {number}"), SEALED_PROOF_KEY) for number in range(300)]
        answers = await asyncio.gather(*asked)
        assert [answer.body for answer in answers] == [b"body %d" % number for number in range(300)]

    run_pool_scenario(story)


@pytest.mark.parametrize(
    ("together", "frames"),
    [
        (MIN_REQUESTS_TO_SEND_IMMEDIATELY - 1, 1),
        (MIN_REQUESTS_TO_SEND_IMMEDIATELY, 1),
        (MIN_REQUESTS_TO_SEND_IMMEDIATELY + 1, 2),
    ],
)
def test_items_submitted_together_share_a_frame(together: int, frames: int) -> None:
    """Items of one loop turn share a frame; but it leaves as soon as it is worth it, and the rest follows it."""

    async def story(world: PoolWorld) -> None:
        await asyncio.gather(
            *[world.pool.submit(make_item(str(number)), SEALED_PROOF_KEY) for number in range(together)]
        )
        assert [module.frames for module in world.modules.values()] == [frames]

    run_pool_scenario(story, modules=1)


def test_large_batches_are_sent_in_separate_frames() -> None:
    """A module has time for one of them in each frame."""

    async def story(world: PoolWorld) -> None:
        batches = [msgspec.structs.replace(make_item(str(number)), size=MAX_ITEMS_PER_FRAME) for number in range(3)]
        await asyncio.gather(*[world.pool.submit(batch, SEALED_PROOF_KEY) for batch in batches])
        assert [module.frames for module in world.modules.values()] == [3]

    run_pool_scenario(story, modules=1)


def test_an_item_is_sent_alone_when_nothing_else_is_queued() -> None:
    """A frame leaves on the next loop turn when a connection is idle: it does not wait for company."""

    async def story(world: PoolWorld) -> None:
        begun = world.loop.time()
        await world.pool.submit(make_item("alone"), SEALED_PROOF_KEY)
        assert world.loop.time() - begun <= 2 * world.network.delay[1]

    run_pool_scenario(story)


def test_one_module_is_used_while_it_keeps_up() -> None:
    """A front end stays with one module, whose caches are warm; another front end may prefer another module."""

    async def story(world: PoolWorld) -> str:
        for number in range(10):
            await world.pool.submit(make_item(str(number)), SEALED_PROOF_KEY)
        ((preferred, frames),) = [(name, one.frames) for name, one in world.modules.items() if one.frames]
        assert frames == 10
        return str(preferred)

    assert len({run_pool_scenario(story, seed) for seed in range(8)}) > 1


@pytest.mark.parametrize(
    ("waiting", "round_trips"),
    [(MIN_REQUESTS_TO_SEND_IMMEDIATELY - 1, 2), (MIN_REQUESTS_TO_SEND_IMMEDIATELY, 1)],
)
def test_frames_are_pipelined_if_enough_items_are_queued(waiting: int, round_trips: int) -> None:
    """Fewer wait until the frame under way returns, and travel with whoever comes meanwhile."""

    async def story(world: PoolWorld) -> None:
        world.network.delay = (MAX_BATCHING_DELAY_SECONDS / 4, MAX_BATCHING_DELAY_SECONDS / 4)
        begun = world.loop.time()
        asked = [world.pool.submit(make_item("first"), SEALED_PROOF_KEY)]
        await asyncio.sleep(MAX_BATCHING_DELAY_SECONDS / 100)
        asked += [world.pool.submit(make_item(str(number)), SEALED_PROOF_KEY) for number in range(waiting)]
        await asyncio.gather(*asked)
        assert round((world.loop.time() - begun) / (MAX_BATCHING_DELAY_SECONDS / 2)) == round_trips
        assert [module.frames for module in world.modules.values()] == [2]

    run_pool_scenario(story, modules=1)


def test_a_module_that_is_late_gets_no_second_frame() -> None:
    """However many wait, they go to another one soon."""

    async def story(world: PoolWorld) -> None:
        await world.pool.submit(make_item("who"), SEALED_PROOF_KEY)
        (preferred,) = [number for number, module in world.modules.items() if module.frames]
        world.processes[preferred].pause()
        late = world.pool.submit(make_item("late"), SEALED_PROOF_KEY)
        await asyncio.sleep(2 * MAX_BATCHING_DELAY_SECONDS)
        async with asyncio.timeout(FRAME_TIMEOUT_SECONDS / 4):
            await asyncio.gather(
                *[
                    world.pool.submit(make_item(str(number)), SEALED_PROOF_KEY)
                    for number in range(MIN_REQUESTS_TO_SEND_IMMEDIATELY)
                ]
            )
        assert not late.done()

    run_pool_scenario(story)


def test_frames_and_their_queue_are_measured() -> None:
    """Frames that only show records are not counted: nobody waits for them."""

    async def story(world: PoolWorld) -> None:
        world.network.delay = (0.001, 0.001)
        asked = [world.pool.submit(make_item("first"), SEALED_PROOF_KEY)]
        await asyncio.sleep(0.0005)
        asked += [world.pool.submit(make_item(str(number)), SEALED_PROOF_KEY) for number in range(3)]
        world.pool.broadcast_committed_metadata([b"head"])
        assert measured(world)["keystead_queue_items"].value == 3
        await asyncio.gather(*asked)
        found = measured(world)
        assert (found["keystead_queue_items"].value, found["keystead_batch_items_total"].value) == (0, 4)
        assert found["keystead_batch_duration_seconds"].counts == (2,)
        assert found["keystead_batch_duration_seconds"].value == pytest.approx(0.004)
        assert found["keystead_queue_wait_seconds"].value == pytest.approx(0.002)
        assert found["keystead_modules_connected"].value == 1

    def measured(world: PoolWorld) -> dict[str, Sample]:
        return {sample.metric: sample for sample in world.pool.collect_samples("eu-west-1")}

    run_pool_scenario(story, modules=1)


def test_each_item_keeps_its_sealed_proof_key() -> None:
    """Items of different vouchers share a frame, each voucher travels once, and each item names its own."""
    seen: list[int] = []

    def note(asked: EncodedWorkItem) -> WorkItemResult:
        seen.append(asked.voucher)
        return WorkItemResult(sha256(asked.body), "", None, asked.body)

    async def story(world: PoolWorld) -> None:
        world.modules[0].execute = note
        await asyncio.gather(*[world.pool.submit(make_item(str(n)), (b"one", b"two")[n % 2]) for n in range(4)])
        assert seen == [0, 1, 0, 1]

    run_pool_scenario(story, modules=1)


def test_items_too_large_for_one_frame_are_sent_separately() -> None:
    """Items that exceed a frame are split over several; a single item that is too large fails at once."""

    async def story(world: PoolWorld) -> None:
        large = [world.pool.submit(make_item("x" * (1 << 20) + str(number)), SEALED_PROOF_KEY) for number in range(20)]
        answers = await asyncio.gather(*large)
        assert [answer.body[1 << 20 :] for answer in answers] == [b"%d" % number for number in range(20)]
        assert max(int(line.rsplit(" ", 1)[1]) for line in world.network.trace) < MAX_FRAME_CONTENT_BYTES + 1024
        too_large = world.pool.submit(make_item("x" * MAX_FRAME_CONTENT_BYTES), SEALED_PROOF_KEY)
        with pytest.raises(ServiceError, match="LimitExceededException"):
            await too_large
        assert (await world.pool.submit(make_item("small"), SEALED_PROOF_KEY)).body == b"small"

    run_pool_scenario(story)


def test_a_response_must_have_an_outcome_for_each_item() -> None:
    """Fewer outcomes than items are none at all: nobody is answered by a module that leaves some out."""
    asked = [PendingWorkItem(make_item(body), sha256(body.encode()), SEALED_PROOF_KEY, None, 0) for body in "01"]
    outcome = WorkItemResult(sha256(b"0"), "", None, b"0")
    with pytest.raises(FormatError):
        decode_batch_outcomes(asked, encode_response_frame(ResponseFrame((outcome,))))


def test_an_operator_that_is_installed_later_is_served_then() -> None:
    """A fleet that no module gives a session goes on asking."""

    async def story(world: PoolWorld) -> None:
        for process in world.processes.values():
            process.kill()
        await asyncio.sleep(world.domain.lifetime / 1000)
        modules = [await world.start_module(number) for number in range(2)]
        installed = dict(modules[0].operators)
        for module in modules:
            module.operators.clear()
        await asyncio.sleep(3)
        assert world.pool.live_count == 0
        assert sum(module.negotiations for module in modules) < 40
        for module in modules:
            module.operators.update(installed)
        await asyncio.sleep(1)
        assert world.pool.live_count == 2

    run_pool_scenario(story)


def test_an_operator_that_is_removed_is_served_no_more() -> None:
    """A session that is attached and in time is of no use once its operator is not installed; nobody is answered."""

    async def story(world: PoolWorld) -> None:
        for module in world.modules.values():
            module.operators.clear()
        with pytest.raises(PeerUnavailable):
            await world.pool.submit(make_item("removed"), SEALED_PROOF_KEY)

    run_pool_scenario(story)


@pytest.mark.parametrize("end", ["kill", "pause"])
def test_a_lost_module_loses_no_item(end: str) -> None:
    """Items in flight to a dead or stopped module go to another one."""

    async def story(world: PoolWorld) -> None:
        await world.pool.submit(make_item("who"), SEALED_PROOF_KEY)
        (preferred,) = [number for number, module in world.modules.items() if module.frames]
        begun = world.loop.time()
        asked = [
            world.pool.submit(make_item(str(number)), SEALED_PROOF_KEY)
            for number in range(MIN_REQUESTS_TO_SEND_IMMEDIATELY)
        ]
        getattr(world.processes[preferred], end)()
        answers = await asyncio.gather(*asked)
        assert [answer.body for answer in answers] == [
            b"%d" % number for number in range(MIN_REQUESTS_TO_SEND_IMMEDIATELY)
        ]
        assert world.loop.time() - begun < FRAME_TIMEOUT_SECONDS + 0.5
        assert [module.frames for module in world.modules.values()].count(1) == 2

    run_pool_scenario(story)


def test_a_module_that_returns_is_used_again() -> None:
    """A new incarnation is attached without a hand, and items that waited for it are answered."""

    async def story(world: PoolWorld) -> None:
        world.processes[0].kill()
        await asyncio.sleep(0.3)
        asked = world.pool.submit(make_item("waiting"), SEALED_PROOF_KEY)
        await asyncio.sleep(0.3)
        assert not asked.done()
        await world.start_module(0)
        assert (await asked).body == b"waiting"

    run_pool_scenario(story, modules=1)


def test_hung_modules_are_detected() -> None:
    """One that answers is enough; a connection alone says nothing."""

    async def story(world: PoolWorld) -> None:
        assert await world.pool.has_responsive_module()
        world.processes[0].pause()
        assert await world.pool.has_responsive_module()
        world.processes[1].pause()
        begun = world.loop.time()
        assert not await world.pool.has_responsive_module()
        assert world.loop.time() - begun <= FRAME_TIMEOUT_SECONDS
        world.processes[0].resume()
        assert await world.pool.has_responsive_module()
        for process in world.processes.values():
            process.kill()
        await asyncio.sleep(0.1)
        assert not await world.pool.has_responsive_module()

    run_pool_scenario(story)


def test_nobody_waits_longer_than_the_deadline() -> None:
    """With no module alive an item fails with PeerUnavailable, soon after DEADLINE and not before."""

    async def story(world: PoolWorld) -> None:
        for process in world.processes.values():
            process.kill()
        begun = world.loop.time()
        with pytest.raises(PeerUnavailable):
            await world.pool.submit(make_item("lost"), SEALED_PROOF_KEY)
        assert WORK_ITEM_TIMEOUT_SECONDS <= world.loop.time() - begun < WORK_ITEM_TIMEOUT_SECONDS + 0.2

    run_pool_scenario(story)


def test_the_deadline_holds_while_a_frame_is_under_way() -> None:
    """An item that one module after the other swallows fails at its deadline."""

    async def story(world: PoolWorld) -> None:
        for process in world.processes.values():
            process.pause()
        begun = world.loop.time()
        with pytest.raises(PeerUnavailable):
            await world.pool.submit(make_item("swallowed"), SEALED_PROOF_KEY)
        assert world.loop.time() - begun < WORK_ITEM_TIMEOUT_SECONDS + 0.2

    run_pool_scenario(story)


def test_an_item_that_brings_modules_down_is_given_up() -> None:
    """After MAX_ATTEMPTS connections that ended on it, an item fails, and others go on being served."""
    attempts = 0

    def poisoned(asked: EncodedWorkItem) -> WorkItemResult:
        nonlocal attempts
        if asked.body == b"poison":
            attempts += 1
            return WorkItemResult(bytes(32), "", None, b"")
        return WorkItemResult(sha256(asked.body), "", None, asked.body)

    async def story(world: PoolWorld) -> None:
        for module in world.modules.values():
            module.execute = poisoned
        with pytest.raises(PeerUnavailable, match="no outcome after"):
            await world.pool.submit(make_item("poison"), SEALED_PROOF_KEY)
        assert attempts == MAX_WORK_ITEM_ATTEMPTS
        assert (await world.pool.submit(make_item("food"), SEALED_PROOF_KEY)).body == b"food"

    run_pool_scenario(story)


def test_an_outcome_of_another_request_is_never_handed_out() -> None:
    """A module that mixes up outcomes loses its connection, and the other module answers."""

    def mixed(asked: EncodedWorkItem) -> WorkItemResult:
        return WorkItemResult(sha256(b"another body"), "", None, b"another's answer")

    async def story(world: PoolWorld) -> None:
        world.modules[0].execute = mixed
        for number in range(4):
            answer = await world.pool.submit(make_item(str(number)), SEALED_PROOF_KEY)
            assert answer.body == b"%d" % number

    run_pool_scenario(story)


def test_a_cancelled_item_does_not_affect_the_others() -> None:
    """An outcome that nobody waits for any more is dropped; the others of its frame arrive."""

    async def story(world: PoolWorld) -> None:
        asked = asyncio.ensure_future(world.pool.submit(make_item("never mind"), SEALED_PROOF_KEY))
        other = world.pool.submit(make_item("please"), SEALED_PROOF_KEY)
        await asyncio.sleep(0)
        asked.cancel()
        assert (await other).body == b"please"

    run_pool_scenario(story)


def test_one_session_serves_every_module() -> None:
    """One negotiation gives a session that every module of the domain takes."""

    async def story(world: PoolWorld) -> None:
        await asyncio.sleep(1)
        assert world.pool.live_count == 3
        assert sum(module.negotiations for module in world.modules.values()) == 1

    run_pool_scenario(story, modules=3)


def test_a_session_is_renewed_ahead_of_its_expiry_without_a_failed_request() -> None:
    """Through several lives of a session every request is answered, at once, and the session changes in time."""

    async def story(world: PoolWorld) -> None:
        tokens = set()
        slowest = 0.0
        for number in range(300):
            begun = world.loop.time()
            assert (await world.pool.submit(make_item(str(number)), SEALED_PROOF_KEY)).body == b"%d" % number
            slowest = max(slowest, world.loop.time() - begun)
            session = world.pool.session
            tokens.add(session.operator_key_token)
            left = session.expires - world.clock.now()
            assert left >= world.domain.lifetime // 3 - 6000
            await asyncio.sleep(10)
        assert len(tokens) >= 7
        assert slowest < 0.1

    run_pool_scenario(story)


def test_a_session_from_a_clock_that_was_ahead_is_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(world: PoolWorld) -> None:
        await world.pool.submit(make_item("1"), SEALED_PROOF_KEY)
        read_clock = world.clock.now
        monkeypatch.setattr(world.clock, "now", lambda: read_clock() - 365 * 86_400_000)
        await asyncio.sleep(60)
        assert world.pool.session.started <= world.clock.now()

    run_pool_scenario(story)


def test_a_session_under_an_older_domain_key_is_replaced() -> None:
    """As soon as the domain has a newer key another session is negotiated, and until then the old one serves."""

    async def story(world: PoolWorld) -> None:
        old = world.pool.session
        newest = DomainKeyId(b"n" * 16)
        keys = (DomainKeyEntry(bytes(16), bytes(32), 1), DomainKeyEntry(newest, bytes(32), 2))
        world.domain.view.state = msgspec.structs.replace(world.domain.state, domain_keys=keys)
        for _ in range(30):
            await world.pool.submit(make_item("while the modules know of no newer key"), b"voucher")
            await asyncio.sleep(0.1)
        world.domain.newest = newest
        for _ in range(200):
            await world.pool.submit(make_item("while another is negotiated"), b"voucher")
            await asyncio.sleep(0.1)
        assert read_domain_key_id(world.pool.session.operator_key_token) == newest
        assert read_domain_key_id(old.operator_key_token) != newest
        negotiated = sum(module.negotiations for module in world.modules.values())
        await asyncio.sleep(60)
        assert sum(module.negotiations for module in world.modules.values()) == negotiated

    run_pool_scenario(story)


def test_a_session_that_no_module_accepts_is_replaced() -> None:
    """When all modules refuse the session (here: their shared key changed), another is negotiated by itself."""

    async def story(world: PoolWorld) -> None:
        first = world.pool.session
        for process in world.processes.values():
            process.kill()
        world.domain.shared_key.view[:] = bytes(range(32))
        for number in range(2):
            await world.start_module(number)
        await asyncio.sleep(2)
        assert (await world.pool.submit(make_item("again"), SEALED_PROOF_KEY)).body == b"again"
        assert world.pool.session.operator_key_token != first.operator_key_token

    run_pool_scenario(story)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_no_item_fails_despite_network_and_module_faults(seed: int) -> None:
    """With connections cut at random and one module at a time dead or paused, each item is answered, and rightly."""

    async def story(world: PoolWorld) -> None:
        world.network.cut_chance = 0.01
        asked = []
        for number in range(400):
            asked.append(world.pool.submit(make_item(str(number)), SEALED_PROOF_KEY))
            await asyncio.sleep(world.loop.rng.uniform(0, 0.02))
            if number % 100 == 50:
                world.processes[0].kill()
            elif number % 100 == 70:
                await world.start_module(0)
        answers = await asyncio.gather(*asked)
        assert [answer.body for answer in answers] == [b"%d" % number for number in range(400)]

    run_pool_scenario(story, seed)


def test_the_same_seed_gives_the_same_trace() -> None:
    """A whole history, breaks included, is byte-identical for one seed, and another for another."""
    first, second, other = (
        run_pool_scenario(run_faulty_scenario, 7),
        run_pool_scenario(run_faulty_scenario, 7),
        run_pool_scenario(run_faulty_scenario, 8),
    )
    assert first == second
    assert first != other


@pytest.mark.slow
def test_another_process_produces_the_same_trace() -> None:
    """Nothing of the interpreter's own chance (hash seeds, addresses) gets into a history."""
    told = [
        subprocess.run(
            [sys.executable, "-m", "tests.unit.transport.pool_history", "7"],
            env={"PYTHONHASHSEED": seed, "PYTHONPATH": "src:."},
            cwd=Path(__file__).parents[4],
            capture_output=True,
            check=True,
        ).stdout.decode()
        for seed in ("1", "2")
    ]
    assert told == [hashlib.sha256(run_pool_scenario(run_faulty_scenario, 7).encode()).hexdigest()] * 2


def test_a_pool_reports_that_it_has_not_reached_a_module_yet() -> None:
    """There is no session to prove anything with, and nobody who could be asked."""

    async def story() -> None:
        pool = PoolWorld(1).pool
        with pytest.raises(PeerUnavailable, match="no session with a security module"):
            pool.session  # noqa: B018 - it raises
        with pytest.raises(PeerUnavailable, match="no module is connected"):
            await pool.send_admin_request(Identify())

    simulate(story, 1)


def test_a_stopped_pool_leaves_no_request_waiting() -> None:
    """When the fleet is cancelled, items that wait fail with PeerUnavailable."""

    async def story(world: PoolWorld) -> PendingReply[WorkItemResult]:
        for process in world.processes.values():
            process.kill()
        asked = world.pool.submit(make_item("left behind"), SEALED_PROOF_KEY)
        await asyncio.sleep(0.1)
        return asked

    async def outcome_of(asked: PendingReply[WorkItemResult]) -> WorkItemResult:
        return await asked

    with pytest.raises(PeerUnavailable, match="stopping"):
        asyncio.run(outcome_of(run_pool_scenario(story)))


def test_an_added_module_gets_work_and_a_removed_one_is_drained() -> None:
    """A removed module still answers the items in flight, and gets no others."""

    async def story(world: PoolWorld) -> None:
        former = world.modules[0]
        world.pool.set_addresses(["module-1", "module-2"])
        asked = [
            world.pool.submit(make_item(str(number)), SEALED_PROOF_KEY) for number in range(2 * MAX_ITEMS_PER_FRAME)
        ]
        await asyncio.sleep(0)
        world.pool.set_addresses(["module-2", "module-3"])
        assert [answer.body for answer in await asyncio.gather(*asked)] == [
            b"%d" % n for n in range(2 * MAX_ITEMS_PER_FRAME)
        ]
        await asyncio.sleep(2)
        before = former.frames
        later = [
            world.pool.submit(make_item(f"later {number}"), SEALED_PROOF_KEY)
            for number in range(2 * MAX_ITEMS_PER_FRAME)
        ]
        await asyncio.gather(*later)
        assert former.frames == before
        assert world.modules[2].frames > 0
        assert world.pool.live_count == 2

    run_pool_scenario(story, modules=3)


def test_a_pool_may_lose_every_module_and_get_them_back() -> None:
    """With no module listed an item waits, and is served by the first that comes."""

    async def story(world: PoolWorld) -> None:
        world.pool.set_addresses([])
        assert world.pool.live_count == 0
        waiting = world.pool.submit(make_item("patient"), SEALED_PROOF_KEY)
        await asyncio.sleep(WORK_ITEM_TIMEOUT_SECONDS / 4)
        world.pool.set_addresses(["module-2", "module-2"])
        assert (await waiting).body == b"patient"
        assert world.pool.live_count == 1

    run_pool_scenario(story)


def test_an_item_that_waited_too_long_goes_to_the_next_idle_module() -> None:
    """A module that stands still holds up nothing but what it was asked, however little else waits."""

    async def story(world: PoolWorld) -> None:
        world.network.delay = (0.004, 0.005)  # longer than an item waits for company
        world.processes[0].pause()
        asked = []
        for number in range(3):
            asked.append(world.pool.submit(make_item(str(number)), SEALED_PROOF_KEY))
            await asyncio.sleep(0.003)
        await asyncio.sleep(FRAME_TIMEOUT_SECONDS / 4)
        assert sum(one.done() for one in asked) == 2

    run_pool_scenario(story)


def collect_used_modules(world: PoolWorld) -> set[str]:
    """Return the modules that had a frame with items since the last time."""
    found = {f"module-{number + 1}" for number, module in world.modules.items() if module.items}
    for module in world.modules.values():
        module.items = 0
    return found


async def submit_sequentially(world: PoolWorld, count: int = 20) -> None:
    """Submit items one after the other."""
    for number in range(count):
        assert (await world.pool.submit(make_item(str(number)), SEALED_PROOF_KEY)).body == b"%d" % number


@pytest.mark.parametrize("seed", range(2))
def test_modules_of_this_host_are_preferred(seed: int) -> None:
    """Whatever module the front end begins with, and however many items come at once, as long as it is quick enough."""

    async def story(world: PoolWorld) -> None:
        await submit_sequentially(world)
        await asyncio.gather(
            *[world.pool.submit(make_item(str(number)), SEALED_PROOF_KEY) for number in range(MAX_ITEMS_PER_FRAME)]
        )
        assert collect_used_modules(world) <= set(world.near)

    run_pool_scenario(story, seed, modules=4, remote=2)


def test_modules_of_other_hosts_serve_while_there_is_none_here() -> None:
    """Until one is back."""

    async def story(world: PoolWorld) -> None:
        world.processes[0].kill()
        await submit_sequentially(world)
        assert collect_used_modules(world) <= set(world.remote)
        await world.start_module(0)
        await asyncio.sleep(1)
        await submit_sequentially(world)
        assert collect_used_modules(world) == {"module-1"}

    run_pool_scenario(story, modules=3, remote=2)


def test_modules_of_other_hosts_help_when_there_is_too_much_work() -> None:
    """That is, when the module here has two frames, or is late."""

    async def story(world: PoolWorld) -> None:
        asked = [
            world.pool.submit(make_item(str(number)), SEALED_PROOF_KEY) for number in range(8 * MAX_ITEMS_PER_FRAME)
        ]
        await asyncio.gather(*asked)
        assert collect_used_modules(world) == {"module-1", "module-2"}
        world.processes[0].pause()
        await submit_sequentially(world, 2)
        assert collect_used_modules(world) == {"module-2"}

    run_pool_scenario(story, remote=1)


@pytest.mark.parametrize("silence", [3 * SLOW_RESPONSE_THRESHOLD_SECONDS, FRAME_TIMEOUT_SECONDS])
def test_a_module_that_was_slow_is_used_last_for_a_while(silence: float) -> None:
    """For longer each time, although it answers again at once, and even if the others are on another host."""

    async def story(world: PoolWorld) -> None:
        pauses = []
        for _ in range(3):
            begun = world.loop.time()
            world.processes[0].pause()
            late = world.pool.submit(make_item("late"), SEALED_PROOF_KEY)
            await asyncio.sleep(silence)
            world.processes[0].resume()
            assert (await late).body == b"late"
            await asyncio.sleep(SLOW_RESPONSE_THRESHOLD_SECONDS)
            assert world.pool.live_count == 2
            collect_used_modules(world)
            while collect_used_modules(world) != {"module-1"}:
                await submit_sequentially(world, 1)
                await asyncio.sleep(0.1)
            pauses.append(
                round((world.loop.time() - begun - SLOW_RESPONSE_THRESHOLD_SECONDS) / MIN_SLOW_MODULE_BACKOFF_SECONDS)
            )
        assert pauses == [1, 2, 4]

    run_pool_scenario(story, remote=1)


def test_a_late_module_does_not_hold_up_others() -> None:
    """Once it is known to be late, other items leave at once, as if it were not there."""

    async def story(world: PoolWorld) -> None:
        await submit_sequentially(world, 1)
        (preferred,) = [number for number, module in world.modules.items() if module.items]
        world.processes[preferred].pause()
        late = world.pool.submit(make_item("late"), SEALED_PROOF_KEY)
        await asyncio.sleep(3 * SLOW_RESPONSE_THRESHOLD_SECONDS)
        begun = world.loop.time()
        await submit_sequentially(world, 10)
        assert world.loop.time() - begun < 10 * MAX_BATCHING_DELAY_SECONDS
        assert not late.done()

    run_pool_scenario(story)


@pytest.mark.parametrize("seed", range(2))
def test_a_host_that_vanishes_costs_no_item(seed: int) -> None:
    """Its modules do not close their connections, and yet each item is answered soon by those of another host."""

    async def story(world: PoolWorld) -> None:
        await submit_sequentially(world)
        await asyncio.sleep(world.loop.rng.uniform(0, 1))
        asked = []
        slowest = 0.0

        async def submit(number: int) -> None:
            nonlocal slowest
            begun = world.loop.time()
            assert (await world.pool.submit(make_item(str(number)), SEALED_PROOF_KEY)).body == b"%d" % number
            slowest = max(slowest, world.loop.time() - begun)

        for number in range(300):
            if number == 50:
                world.lose_host()
            asked.append(asyncio.ensure_future(submit(number)))
            await asyncio.sleep(0.01)
        await asyncio.gather(*asked)
        assert slowest < WORK_ITEM_TIMEOUT_SECONDS
        assert world.pool.live_count == 1
        await world.restore_host()
        await asyncio.sleep(3)
        assert world.pool.live_count == 4

    run_pool_scenario(story, seed, modules=4, remote=3)


def test_a_host_that_vanishes_is_noticed_without_an_item() -> None:
    """So no item has to find out that one module after the other is away."""

    async def story(world: PoolWorld) -> None:
        world.lose_host()
        await asyncio.sleep(REMOTE_PROBE_INTERVAL_SECONDS + FRAME_TIMEOUT_SECONDS + 0.2)
        assert world.pool.live_count == 1

    run_pool_scenario(story, modules=4, remote=3)


def test_written_records_do_not_wait_for_other_hosts() -> None:
    """However long a host takes to answer, the next item leaves at once."""

    async def story(world: PoolWorld) -> None:
        world.lose_host()
        world.pool.broadcast_committed_metadata([b"head"])
        begun = world.loop.time()
        await submit_sequentially(world, 1)
        assert world.loop.time() - begun < MAX_BATCHING_DELAY_SECONDS

    run_pool_scenario(story, modules=3, remote=1)


def test_a_module_without_the_key_of_a_member_gets_no_session() -> None:
    async def main() -> None:
        world = PoolWorld(1, modules=1)
        impostor = await world.start_module(0)
        impostor.identity = make_module_identity("impostor").signing
        running = world.front_end.start(world.pool.run())
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(world.pool.wait_until_ready(), 1)  # seconds of virtual time
        assert impostor.negotiations > 0
        running.cancel()
        await asyncio.wait([running])

    simulate(main, 1)
