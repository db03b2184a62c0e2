"""Slow items do not delay fast ones, and use all modules when they are alone."""

import asyncio

import pytest
from msgspec.structs import replace

from keystead.errors import PeerUnavailable
from keystead.transport.modules.module_pool import ModulePool
from keystead.transport.shared_memory.request_activity import FAST_REQUEST_MEMORY_SECONDS, RequestActivity
from tests.simulators.session_modules import echo
from tests.simulators.simulated_host import SeededRandomness
from tests.unit.transport.pool_world import make_item, run_pool_scenario

FAST = make_item("fast")
SLOW = replace(make_item("slow"), is_slow=True)


def record_items(world):
    """Return, for each module, the list to which it adds the body of each item."""
    bodies = [[] for _ in world.modules]
    for module, seen in zip(world.modules.values(), bodies, strict=True):
        module.execute = lambda item, seen=seen: seen.append(item.body) or echo(item)
    return bodies


async def send_in_turn(pool, item, count):
    for _ in range(count):
        await pool.submit(item, b"voucher")


@pytest.mark.parametrize("seed", range(4))
def test_a_module_is_reserved_only_while_fast_items_arrive(seed):
    async def story(world):
        await send_in_turn(world.pool, FAST, 1)
        bodies = record_items(world)
        await asyncio.gather(*[send_in_turn(world.pool, item, 10) for item in [SLOW] * 8 + [FAST] * 4])
        assert [set(seen) for seen in bodies] == [{b"fast"}, {b"slow"}]

        await asyncio.sleep(FAST_REQUEST_MEMORY_SECONDS)
        bodies = record_items(world)
        await asyncio.gather(*[send_in_turn(world.pool, SLOW, 1) for _ in range(8)])
        assert bodies == [[b"slow"] * 4] * 2

    run_pool_scenario(story, seed)


@pytest.mark.parametrize("seed", range(4))
def test_fast_items_pass_a_long_validation_and_the_slow_items_behind_it(seed):
    async def story(world):
        world.processes[1].pause()
        slow = [world.pool.submit(SLOW, b"voucher")]
        bodies = record_items(world)
        for _ in range(15):
            await asyncio.sleep(0.05)
            began = world.loop.time()
            await send_in_turn(world.pool, FAST, 1)
            assert world.loop.time() - began <= 2 * world.network.delay[1]
            slow.append(world.pool.submit(SLOW, b"voucher"))
        world.processes[1].resume()
        await asyncio.gather(*slow)
        assert [set(seen) for seen in bodies] == [{b"fast"}, {b"slow"}]

    run_pool_scenario(story, seed)


def test_the_processes_of_a_host_reserve_the_same_module():
    """One has only fast items and prefers the second module. The other has only slow items."""

    async def story(world):
        activity = RequestActivity()
        network = world.network.make_node(world.front_end)
        common = (network, world.near, world.domain.identity, world.domain.view, world.clock)
        slow, fast = [ModulePool(*common, SeededRandomness(index, "pool"), (), index, activity) for index in (0, 1)]
        running = [world.front_end.start(pool.run()) for pool in (slow, fast)]
        await asyncio.sleep(1)
        await send_in_turn(slow, SLOW, 1)
        bodies = record_items(world)
        await send_in_turn(fast, FAST, 1)
        await asyncio.gather(send_in_turn(fast, FAST, 10), *[send_in_turn(slow, SLOW, 10) for _ in range(4)])
        assert [set(seen) for seen in bodies] == [{b"fast"}, {b"slow"}]
        for task in running:
            task.cancel()
        await asyncio.wait(running)

    run_pool_scenario(story)


@pytest.mark.parametrize("lost", [0, 1])
@pytest.mark.parametrize("failure", ["kill", "pause"])
def test_neither_kind_starves_the_other_when_a_module_fails(lost, failure):
    async def story(world):
        getattr(world.processes[lost], failure)()
        await asyncio.gather(*[send_in_turn(world.pool, item, 30) for item in [SLOW, FAST] * 4])

    run_pool_scenario(story)


def test_a_slow_item_times_out_without_modules():
    async def story(world):
        for process in world.processes.values():
            process.kill()
        with pytest.raises(PeerUnavailable):
            await send_in_turn(world.pool, SLOW, 1)

    run_pool_scenario(story)
