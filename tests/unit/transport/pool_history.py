"""Runs one scenario with a module pool and prints the digest of its trace: ``python -m ... SEED``."""

import asyncio
import hashlib
import sys

from tests.unit.transport.pool_world import PoolWorld, make_item, run_pool_scenario


async def run_faulty_scenario(world: PoolWorld) -> str:
    """Return the trace of 200 items with broken connections, a paused module, and a killed and restarted one."""
    world.network.cut_chance = 0.02
    pending = []
    for number in range(200):
        pending.append(world.pool.submit(make_item(str(number)), b"voucher"))
        await asyncio.sleep(world.loop.rng.uniform(0, 0.02))
        if number == 50:
            world.processes[0].pause()
        elif number == 100:
            world.processes[1].kill()
            world.processes[0].resume()
        elif number == 150:
            await world.start_module(1)
    await asyncio.gather(*pending, return_exceptions=True)
    return "\n".join(world.network.trace)


if __name__ == "__main__":
    print(hashlib.sha256(run_pool_scenario(run_faulty_scenario, int(sys.argv[1])).encode()).hexdigest(), end="")  # noqa: T201  # to the test
