"""A pool uses another module while the first one waits for a slow disk."""

import asyncio

import pytest

from keystead.transport.modules.module_pool import LONG_FRAMES_FOR_SLOW_DISK, QUICK_FRAME_SECONDS
from tests.unit.transport.pool_world import make_item, run_pool_scenario

SLOW_SECONDS = 1.5 * QUICK_FRAME_SECONDS
QUICK_SECONDS = 0.5 * QUICK_FRAME_SECONDS
SLOW_DISK = [SLOW_SECONDS]


def count_used_modules(earlier_frame_seconds, first, second, remote=0):
    """Submit ``second`` items while a frame with ``first`` items is in flight."""

    async def story(world):
        def submit(count):
            return [world.pool.submit(make_item(str(number)), b"voucher") for number in range(count)]

        for seconds in earlier_frame_seconds:
            world.network.delay = (seconds / 2, seconds / 2)
            await asyncio.gather(*submit(1))
        before = {module: module.frames for module in world.modules.values()}
        replies = submit(first)
        await asyncio.sleep(QUICK_SECONDS / 10)
        await asyncio.gather(*replies, *submit(second))
        return sum(module.frames > frames for module, frames in before.items())

    return run_pool_scenario(story, remote=remote)


@pytest.mark.parametrize("items", [1, 5, 16])
def test_items_do_not_wait_for_the_sync_of_another_frame(items):
    assert count_used_modules(SLOW_DISK, items, items) == 2


def test_a_few_items_beside_a_large_frame_wait_for_more():
    assert count_used_modules(SLOW_DISK, 15, 2) == 1


def test_one_quick_frame_shows_that_the_disk_is_not_slow():
    assert count_used_modules([QUICK_SECONDS] + [SLOW_SECONDS] * 300, 5, 5) == 1


def test_a_disk_that_becomes_slow_is_noticed():
    assert count_used_modules([QUICK_SECONDS] + [SLOW_SECONDS] * LONG_FRAMES_FOR_SLOW_DISK, 5, 5) == 2


def test_a_slow_disk_sends_no_items_to_another_host():
    assert count_used_modules(SLOW_DISK, 5, 5, remote=1) == 1
