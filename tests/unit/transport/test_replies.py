"""Coroutines that wait for replies without a task, and become one when they wait for anything else."""

import asyncio

import pytest

from keystead.errors import PeerUnavailable
from keystead.transport.replies import PendingReply, ensure_task, run_coroutine_inline


def test_resolving_a_reply_resumes_its_waiter():
    """At once, on the same stack, and without a task."""
    reply, seen = PendingReply(), []

    async def waiting():
        seen.append("asked")
        seen.append(await reply)

    async def main():
        run_coroutine_inline(waiting())
        assert seen == ["asked"]
        reply.resolve("answer")
        assert seen == ["asked", "answer"]
        assert len(asyncio.all_tasks()) == 1

    asyncio.run(main())


def test_an_error_is_raised_where_the_reply_is_awaited():
    """A settled reply, too, and the first answer counts."""
    reply, seen = PendingReply(), []
    reply.resolve(PeerUnavailable("away"))
    reply.resolve("too late")

    async def waiting():
        with pytest.raises(PeerUnavailable):
            await reply
        seen.append("raised")

    run_coroutine_inline(waiting())
    assert seen == ["raised"]


def test_a_coroutine_goes_on_as_a_task_when_it_awaits_anything_else():
    """With the value and the error of what it awaits; replies serve it there as well."""
    first, second, seen = PendingReply(), PendingReply(), []

    async def waiting(failing, finished):
        assert asyncio.current_task() is None or asyncio.current_task().get_coro().__name__ == "main"
        seen.append(await first)
        await ensure_task()
        async with asyncio.timeout(60):
            with pytest.raises(PeerUnavailable):
                await failing
            seen.append(await second)
        finished.set_result(None)

    async def main():
        loop = asyncio.get_running_loop()
        failing, finished = loop.create_future(), loop.create_future()
        run_coroutine_inline(waiting(failing, finished))
        first.resolve(1)
        failing.set_exception(PeerUnavailable("away"))
        loop.call_later(0.001, second.resolve, 2)
        await finished

    asyncio.run(main())
    assert seen == [1, 2]


def test_replies_serve_requests_that_answer_one_another():
    """One that is resumed by another's end does not disturb it."""
    first, second, seen = PendingReply(), PendingReply(), []

    async def one():
        await first
        second.resolve("from one")
        await ensure_task()
        seen.append("one")

    async def other():
        seen.append(await second)

    async def main():
        run_coroutine_inline(one())
        run_coroutine_inline(other())
        first.resolve(None)
        assert seen == ["from one"]
        await asyncio.sleep(0)
        await asyncio.sleep(0)

    asyncio.run(main())
    assert seen == ["from one", "one"]
