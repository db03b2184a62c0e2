"""The order in which a link connects to a host."""

import asyncio

from keystead.services.link.handshakes import HandshakeLimiter


def test_few_handshakes_run_at_once_and_the_newest_waiter_follows():
    async def run():
        limiter, started = HandshakeLimiter(), asyncio.Queue()

        async def connect(number):
            async with limiter.take_turn():
                started.put_nowait(number)
                await asyncio.Event().wait()

        tasks = [asyncio.create_task(connect(number)) for number in range(9)]
        assert [await started.get() for _ in range(4)] == [0, 1, 2, 3]
        assert started.empty()
        tasks[8].cancel()  # while it waits
        tasks[0].cancel()
        assert await started.get() == 7
        tasks[1].cancel()
        tasks[6].cancel()  # just as it gets its turn
        assert await started.get() == 5
        assert started.empty()

    asyncio.run(run())
